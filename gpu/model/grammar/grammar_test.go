package grammar

import (
	"encoding/json"
	"math/rand/v2"
	"strings"
	"testing"
	"unicode/utf8"
)

// Each case lists valid and invalid texts, separated by |.
var cases = []struct{ schema, fit, others string }{
	{
		`{"type":"object"}`, `{}|{"a": [1, -2.5e3, null, {"é":"\n\u00e9"}]}`,
		"[]|{,}|{\"a\":01}|{\"a\":1,}|{\"\xff\":1}|{\"\n\":1}|{} ",
	},
	{
		`{"properties":{"b":{"type":"integer"},"a":{"enum":["x", 1]},"c":{}},"required":["a"]}`,
		`{"a":1}|{"b":2,"a":"x","c":[]}`, `{}|{"a":2}|{"b":1.5,"a":1}|{,"a":1}|{"a":1,"d":1}`,
	},
	{
		`{"type":"array","items":{"type":["string","null"],"maxLength":2},"minItems":1,"maxItems":2}`,
		`[null]|["€€",""]`, `[]|["abc"]|[null,null,null]`,
	},
	{
		`{"$ref":"#/$defs/t","$defs":{"t":{"anyOf":[{"const":null},{"type":"array","items":{"$ref":"#/$defs/t"}}]}}}`,
		`null|[[null],[]]`, `[[1]]|[[]`,
	},
	{`{"type":"array","items":{"$id":"inner","$ref":"#/$defs/t","$defs":{"t":{"const":1}}}}`, `[1]`, `[2]`},
}

func TestAcceptsOnlyMatchingText(t *testing.T) {
	for _, tc := range cases {
		s, err := Compile([]byte(tc.schema))
		if err != nil {
			t.Fatal(err)
		}
		for want, texts := range map[bool]string{true: tc.fit, false: tc.others} {
			for text := range strings.SplitSeq(texts, "|") {
				if s.After(text).Accepting() != want {
					t.Errorf("%s: accepting %q should be %t", tc.schema, text, want)
				}
			}
		}
	}
}

func TestRejectsInvalidSchemas(t *testing.T) {
	for _, schema := range []string{`{`, `1`, `{"$ref":"#"}`, `{"$ref":"other.json"}`, `{"type":"text"}`, `{"enum":[]}`,
		`{"minLength":99999999999}`,
		`{"minItems":-1}`, `{"allOf":[{},{}]}`, strings.Repeat(`{"items":`, 99) + "{}" + strings.Repeat("}", 99)} {
		if _, err := Compile([]byte(schema)); err == nil {
			t.Errorf("%.40s was accepted", schema)
		}
	}
}

func FuzzWhatFitsIsJSON(f *testing.F) {
	for i := range 50 {
		f.Add(cases[i%len(cases)].schema, uint64(i))
	}
	f.Fuzz(func(t *testing.T, schema string, seed uint64) {
		s, _ := Compile([]byte(schema))
		r, text := rand.New(rand.NewPCG(seed, 0)), []byte{}
		for i := 0; s != nil && !s.Ended() && i < 20_000; i++ {
			b := []byte{byte(r.Uint32())}
			if next := s.After(string(b)); next != nil {
				s, text = next, append(text, b...)
			}
		}
		if s.Accepting() && (!json.Valid(text) || utf8.ValidString(schema) && !utf8.Valid(text)) {
			t.Errorf("%q fits", text)
		}
	})
}
