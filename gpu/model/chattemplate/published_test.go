package chattemplate_test

import (
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/tokenizer"
)

// supportedFamilies matches the templates of the models that the engine can run.
var supportedFamilies = regexp.MustCompile(
	`(?i)^(llama-?3|mistral|ministral|qwen[23]|gemma3?[._]|phi|smollm|deepseek_r1)`,
)

// TestPublishedTemplates compares renderings with those of Jinja2 that testdata/reference.py has recorded.
func TestPublishedTemplates(t *testing.T) {
	if os.Getenv("IDLEMESH_RENDERINGS") == "" {
		t.Skip("requires IDLEMESH_RENDERINGS: run .ci/campaign models")
	}
	f, err := os.Open(os.Getenv("IDLEMESH_RENDERINGS"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var templates, same, refused, adapted int
	for d := json.NewDecoder(f); d.More(); templates++ {
		var r struct {
			Name, Source string
			Cases        []struct {
				Messages, Tools, Variables json.RawMessage
				NoReply                    bool `json:"no_reply"`
				Text, Error                string
			}
		}
		if err := d.Decode(&r); err != nil {
			t.Fatal(err)
		}
		template := chattemplate.New(tokenizerWith(t, r.Source, false))
		for i, c := range r.Cases {
			got, err := template.Render(chattemplate.Input{
				Messages: c.Messages, Tools: c.Tools, Variables: c.Variables, NoReply: c.NoReply,
				Now: time.Date(2025, 3, 4, 15, 6, 7, 0, time.UTC),
			})
			if got != c.Text || (err != nil) != (c.Error != "") {
				at := 0
				for at < min(len(got), len(c.Text)) && got[at] == c.Text[at] {
					at++
				}
				at = max(at-20, 0)
				t.Errorf("%s, case %d: %.80q, %v; want %.80q, %s", r.Name, i, got[at:], err, c.Text[at:], c.Error)
			} else if err != nil {
				refused++
			} else {
				same++
			}
		}
		if supportedFamilies.MatchString(r.Name) {
			checkAdapts(t, r.Name, r.Source)
			adapted++
		}
	}
	t.Logf("%d templates: %d renderings are equal, %d fail in both; %d adapt", templates, same, refused, adapted)
	if same < 100 {
		t.Error("too few renderings were compared")
	}
}

// checkAdapts checks that every part of an awkward conversation reaches the prompt.
func checkAdapts(t *testing.T, name, source string) {
	calls := []chattemplate.Call{
		{ID: "call_1", Name: "lookup", Arguments: []byte(`{"q":"part1"}`)},
		{ID: "call_2", Name: "lookup", Arguments: []byte(`{"q":"part2"}`)},
	}
	got, err := chattemplate.Probe(source, "").Prepare(chattemplate.Conversation{
		Messages: []chattemplate.Message{
			{
				Role:    "system",
				Content: "part3",
			}, {Role: "system", Content: "part4"}, {Role: "assistant", Content: "part5"},
			{Role: "user", Content: "part6"}, {Role: "user", Content: "part7"}, {Role: "assistant", Calls: calls},
			{Role: "tool", CallID: "call_1", Content: "part8"}, {Role: "tool", CallID: "call_2", Content: "part9"},
		},
		Tools: []json.RawMessage{[]byte(`{"type":"function","function":{"name":"lookup","description":"part0",` +
			`"parameters":{"type":"object","properties":{"q":{"type":"string","description":"Q"}}}}}`)},
	}, time.Time{})
	for _, digit := range "0123456789" {
		if !strings.Contains(got.Text, "part"+string(digit)) {
			t.Errorf("%s: the prompt lacks part%c: %v", name, digit, err)
			return
		}
	}
}

func tokenizerWith(t *testing.T, template string, addsBegin bool) *tokenizer.Tokenizer {
	tok, err := tokenizer.FromGGUF(gguf.New(nil, map[string]any{
		"tokenizer.chat_template": template, "tokenizer.ggml.add_bos_token": addsBegin, "tokenizer.ggml.model": "llama",
		"tokenizer.ggml.tokens": []string{"<s>", "</s>"}, "tokenizer.ggml.scores": []float64{0, 0},
		"tokenizer.ggml.bos_token_id": int64(0), "tokenizer.ggml.eos_token_id": int64(1),
	}, nil), 2)
	if err != nil {
		t.Fatal(err)
	}
	return tok
}
