package dataset_test

import (
	"strings"
	"testing"

	"idlemesh/gpu/model/tokenizer"
	"idlemesh/gpu/model/train/dataset"
)

func TestUnusedKeysAreNamed(t *testing.T) {
	const reply = `{"role":"assistant","content":"b","weight":1,"name":"n","thinking":"t"}`
	const turns = `[{"role":"user","content":"a"},{"role":"assistant","content":"b"}]`
	const pair = `"chosen":` + turns + `,"rejected":` + turns
	encoder := dataset.NewEncoder(&tokenizer.Tokenizer{Template: "{{ messages[0].name }}"}, 8)
	for line, want := range map[string]string{
		`{"Prompt":"a","completion":"b","id":null}`:                          "",
		`{"prompt":"a","input":"i","completion":"b","system":"s"}`:           "input system",
		`{"prompt":"a","chosen":"b","rejected":"c","margin":1}`:              "margin",
		`{"prompt":"a",` + pair + `,"messages":` + turns + `}`:               "messages",
		`{"prompt":"other",` + pair + `}`:                                    "prompt",
		`{"system":"s","tools":[],"messages":[` + reply + `,` + reply + `]}`: "messages.thinking system tools",
	} {
		all, err := dataset.Read(strings.NewReader(line))
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(encoder.UnusedKeys(all[0]), " "); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}
