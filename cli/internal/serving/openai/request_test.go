package openai

import (
	"strings"
	"testing"
)

func TestWrongTypeIsReportedWithItsMember(t *testing.T) {
	type request struct {
		options
		Messages []struct {
			Role    string
			Content content
		}
	}
	for body, want := range map[string]string{
		`[]`:                             "the body is a JSON array",
		`{"n":`:                          "the body is not JSON",
		`{"n": 1.5}`:                     "n: must not be a JSON number 1.5",
		`{"model": true}`:                "model: must not be a JSON bool",
		`{"stop": ["a", 1]}`:             "stop: must not be a JSON number",
		`{"messages": [{"role": {}}]}`:   "role: must not be a JSON object",
		`{"messages": [{"content": 5}]}`: "content: must not be a JSON number",
		`{"messages": [{"content": [{"text": []}]}]}`: "text: must not be a JSON array",
	} {
		if err := unmarshal([]byte(body), new(request)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s gives %v, want %q", body, err, want)
		}
	}
}
