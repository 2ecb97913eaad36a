package chattemplate_test

import (
	"strings"
	"testing"
	"time"

	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/tokenizer"
)

func TestPrompt(t *testing.T) {
	const turns = "{{ bos_token }}{% for m in messages %}[{{ m['role'] }}]{{ m.content | trim }}{{ eos_token }}" +
		"{% endfor %}{% if add_generation_prompt %}[model]{% endif %}"
	for name, tc := range map[string]struct {
		template, system string
		begins           bool
		want, err        string
	}{
		"no second beginning": {template: turns, begins: true, want: "[user]why</s>[model]"},
		"the only beginning":  {template: turns, want: "<s>[user]why</s>[model]"},
		"a system message": {
			template: turns, system: "short", begins: true, want: "[system]short</s>[user]why</s>[model]",
		},
		"it refuses":   {template: "{{ raise_exception('no such role') }}", err: "no such role"},
		"it is broken": {template: "{% for %}", err: "without -chat"},
	} {
		got, err := chattemplate.Prompt(tokenizerWith(t, tc.template, tc.begins), tc.system, " why ")
		if got != tc.want || (err == nil) != (tc.err == "") || err != nil && !strings.Contains(err.Error(), tc.err) {
			t.Errorf("%s: %q, %v, want %q, %q", name, got, err, tc.want, tc.err)
		}
	}
}

func TestConversationKeepsOrderAndDate(t *testing.T) {
	template := chattemplate.New(&tokenizer.Tokenizer{Template: `{{ strftime_now("%d %b %Y") }} {{ tools | tojson }}`})
	got, err := template.Prompt([]byte(`[]`), []byte(`[{"z":1,"a":[null]}]`), time.Unix(0, 0))
	if want := `01 Jan 1970 [{"z": 1, "a": [null]}]`; got != want {
		t.Errorf("%q, %v; want %q", got, err, want)
	}
}

func TestIndentedJSONMatchesPython(t *testing.T) {
	template := chattemplate.New(&tokenizer.Tokenizer{Template: `{{ tools[0] | tojson(indent=2) }}`})
	got, err := template.Prompt([]byte(`[]`), []byte(`[{"z":"<&>","a":[]}]`), time.Time{})
	if want := "{\n  \"z\": \"<&>\",\n  \"a\": []\n}"; got != want {
		t.Errorf("%q, %v; want %q", got, err, want)
	}
}
