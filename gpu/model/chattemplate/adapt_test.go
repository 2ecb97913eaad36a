package chattemplate

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

func TestPrepareAdaptsOnlyWhatTheTemplateNeeds(t *testing.T) {
	each := func(check string) string {
		return "{% for m in messages %}" + check + "<{{ m.role }}>{{ m.content }}" +
			"{% for c in m.tool_calls %}{{ c.function.name }}{% endfor %}{% endfor %}"
	}
	refuses := func(condition string) string {
		return each("{% if " + condition + " %}{{ raise_exception('no') }}{% endif %}")
	}
	system, user := Message{Role: "system", Content: "S"}, Message{Role: "user", Content: "U"}
	calls := []Message{
		user, {Role: "assistant", Calls: []Call{{"1", "f", []byte("{}")}, {"2", "g", []byte("{}")}}},
		{Role: "tool", CallID: "2", Content: "G"}, {Role: "tool", CallID: "1", Content: "F"},
	}
	for name, tc := range map[string]struct {
		template string
		messages []Message
		want     string
	}{
		"nothing":        {each(""), []Message{system, user, user, system}, "<system>S<user>U<user>U<system>S"},
		"system refused": {refuses("m.role == 'system'"), []Message{system, user}, "<user>S\n\nU"},
		"system dropped": {each("{% if m.role == 'system' %}{% continue %}{% endif %}"), []Message{system, user},
			"<user>S\n\nU"},
		"late system": {refuses("m.role == 'system' and not loop.first"), []Message{system, user, system},
			"<system>S<user>U\n\nS"},
		"user first": {refuses("loop.first and m.role != 'user'"), []Message{{Role: "assistant", Content: "A"},
			user}, "<user><assistant>A<user>U"},
		"call IDs": {refuses("m.role == 'tool' and m.tool_call_id|length != 9"), calls,
			"<user>U<assistant>fg<tool>G<tool>F"},
		"single calls": {refuses("m.tool_calls|length > 1"), calls, "<user>U<assistant>f<tool>F<assistant>g<tool>G"},
		"no tool role": {refuses("m.role == 'tool'"), calls,
			"</tool_call><user><tool_response>\nG\n</tool_response><user><tool_response>\nF\n</tool_response>"},
	} {
		got, err := Probe(tc.template, "").Prepare(Conversation{Messages: tc.messages}, time.Time{})
		if !strings.HasSuffix(got.Text, tc.want) {
			t.Errorf("%s: %q, %v; want %q", name, got.Text, err, tc.want)
		}
	}
	got, err := Probe(
		each("")+"<end>",
		"",
	).Prepare(Conversation{Messages: []Message{user}, Continue: true}, time.Time{})
	if got.Text != "<user>U" {
		t.Errorf("a continued message: %q, %v", got.Text, err)
	}
	_, err = Probe("{{ messages[-1].content }}", "").Prepare(Conversation{Messages: calls}, time.Time{})
	if err == nil || !strings.Contains(err.Error(), "leaves out message 0") {
		t.Errorf("a template that drops the history: %v", err)
	}
}

func TestProbe(t *testing.T) {
	const turns = "{% for m in messages %}{{ m.content }}{% endfor %}"
	for _, tc := range []struct {
		template, forTools string
		tools              ToolSupport
		calls              CallFormat
	}{
		{turns, "", ToolsInPrompt, TaggedCalls},
		{"{{ messages[0].tools }}" + turns, "", ToolsInMessage, PhiCalls},
		{turns, "{{ tools|tojson }}" + turns, NativeTools, BareCalls},
		{"{{ tools|tojson }}" + turns + "{{ '[TOOL_CALLS]' if messages|length > 1 }}", "", NativeTools, MistralCalls},
	} {
		p := Probe(tc.template, tc.forTools)
		got, err := p.Prepare(Conversation{
			Messages: []Message{{Role: "user", Content: "U"}}, Tools: []json.RawMessage{[]byte(probeTool)},
		}, time.Time{})
		if p.Tools != tc.tools || p.Calls != tc.calls || !strings.Contains(got.Text, "probe_tool") {
			t.Errorf("%s: %+v, %q, %v", tc.template, p, got.Text, err)
		}
	}
	for _, broken := range []string{"{% if x %}", "{{ x.y }}", "constant"} {
		if Probe(broken, "").Err == nil {
			t.Errorf("%q passes the probe", broken)
		}
	}
}
