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

func TestContentThatWouldBeLostIsFound(t *testing.T) {
	// Qwen 3's template has these names, which contain "reasoning" and "thinking".
	const template = `{{ m.reasoning_content }}{{ m['name'] }}{% if enable_thinking %}the context{% endif %}`
	encoder := dataset.NewEncoder(&tokenizer.Tokenizer{Template: template}, 8)
	chat := func(keys string) string {
		return `{"messages":[{"role":"user","content":"a"},{"role":"assistant","content":"b",` + keys + `}]}`
	}
	for line, want := range map[string]string{
		chat(`"reasoning_content":"r","name":"n"`):                 "",
		chat(`"reasoning":"r","thinking":"t"`):                     "messages.reasoning messages.thinking",
		chat(`"context":"It is a long story."`):                    "messages.context",
		`{"prompt":"a","completion":"b","choices":[12,15],"id":7}`: "choices",
		`{"prompt":"a","completion":"b","input":{"t":20}}`:         "input",
		`{"prompt":"a","completion":"b","label":false,"ok":false}`: "label",
		`{"prompt":"a","completion":"b","label":true}`:             "",
		`{"kto_tag":false,` + chat(`"name":"n"`)[1:]:               "kto_tag",
		`{"prompt":"7","completion":"b","input":7,"context":[]}`:   "",

		`{"prompt":"Name a fruit.\nInput: red\n","completion":"b","instruction":"Name a fruit.","input":"red"}`: "",

		`{"prompt":"Name a red fruit.","completion":"b","input":"red"}`:        "input",
		`{"prompt":"<image> What is it?","completion":"b","images":["1.png"]}`: "images",
		`{"completion":"yes",` + chat(`"name":"n"`)[1:]:                        "completion",
		chat(`"function_call":{"name":"f","arguments":"{}"}`):                  "messages.function_call",
	} {
		all, err := dataset.Read(strings.NewReader(line))
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(encoder.UnusedContent(all[0]), " "); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func TestKeysThatDifferOnlyInCaseAreRefused(t *testing.T) {
	for _, line := range []string{
		`{"Prompt":"a","prompt":"b","completion":"c"}`, `{"prompt":"a","completion":"b","Completion":"c"}`,
	} {
		if _, err := dataset.Read(strings.NewReader(line)); err == nil {
			t.Errorf("%s is accepted", line)
		}
	}
}
