package unused

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

type common struct {
	Model string `json:"model,omitempty"`
}

type request struct {
	common
	Items []struct {
		Text  string
		Inner *common `json:"inner"`
	} `json:"items"`
	Free json.RawMessage `json:"free"`
}

func TestFields(t *testing.T) {
	for text, want := range map[string]string{
		`{"MODEL":"m","free":{"a":1},"none":null}`:                    "",
		`{"z":{"model":1},"common":1e999}`:                            "common z",
		`{"items":[{"text":"a","id":1},{"id":2,"inner":{"x":[]}}]}`:   "items.id items.inner.x",
		`{"model":"a","items":[null,{"inner":null}],"model":"later"}`: "model (repeated)",
	} {
		if got := strings.Join(Fields([]byte(text), new(request)), " "); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
	many := map[string]int{}
	for i := range 2 * MaxFields {
		many[fmt.Sprint(i)] = i
	}
	text, _ := json.Marshal(many)
	if n := len(Fields(text, request{})); n != MaxFields {
		t.Errorf("got %d fields, want %d", n, MaxFields)
	}
}

func FuzzFields(f *testing.F) {
	f.Add([]byte(`{"items":[{"text":"a","id":1}],"free":[1]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if json.Unmarshal(text, new(request)) == nil && len(Fields(text, request{})) > MaxFields {
			t.Error("too many fields")
		}
	})
}
