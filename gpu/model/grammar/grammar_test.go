package grammar

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// Each case lists valid and invalid texts, separated by |.
var cases = []struct{ schema, fit, others string }{
	{
		`{"type":"object"}`, `{}|{"a": [1, -2.5e3, null, {"é":"\n\u00e9"}]}`,
		"[]|{,}|{\"a\":01}|{\"a\":1,}|{\"\xff\":1}|{\"\n\":1}|{} |{\"a\":1,\"a\":2}|{\"a\":\"\\ud800\"}",
	},
	{
		`{"properties":{"b":{"type":"integer"},"a":{"enum":["x", 1]},"c":{}},"required":["a"]}`,
		`{"a":1}|{"b":2,"a":"x","c":[]}`, `{}|{"a":2}|{"b":1.5,"a":1}|{,"a":1}|{"a":1,"d":1}|{"a":1,"b":1}|1`,
	},
	{
		`{"x-open":true,"properties":{"b":{"type":"integer"},"a":{}},"required":["a"]}`,
		`{"a":1,"d":1,"b":1.0}|1`, `{"d":1}|{"a":1,"b":1.5}`,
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
	{`{"type":"array","items":[{"type":"boolean"},{"type":"null"}]}`, `[true,null]|[]`, `[null]|[true,null,1]`},
	{
		`{"type":"array","prefixItems":[{"type":"boolean"},{"const":"a"}],"minItems":2}`,
		`[false,"a"]`,
		`[true]|[true,"b"]`,
	},
	{`{"type":"string","maxLength":65535}`, `"` + strings.Repeat("x", 9000) + `"`, `1`},
	{
		`{"type":"string","maxLength":4,"format":"ends_with","allOf":[{"pattern":"^a"},{"pattern":"b$"}]}`,
		`"ab"|"a\n€b"`,
		`"a"|"ba"|"axxxb"`,
	},
	{`{"type":"string","pattern":"^(?!\\.)(?!.*\\.\\.)[a-z.]+$","minLength":3}`, `"a.b"`, `".ab"|"a..b"|"ab"`},
	{`{"type":"string","format":"date"}`, `"2024-02-29"|"2000-02-29"`, `"1900-02-29"|"2024-04-31"|"24-01-01"`},
	{`{"type":"string","format":"ipv6"}`, `"::"|"1::8"|"1:2:3:4:5:6:7::"`, `"1:2:3:4::5:6:7:8"|"1::2::3"|"1:2"`},
	{`{"type":"integer","minimum":-3,"exclusiveMaximum":120,"multipleOf":3}`, `-3|0|117`, `-6|120|4|3.0|-0`},
	{`{"type":"number","exclusiveMinimum":100,"maximum":100.5}`, `100.5|100.001`, `100|100.000000000000001|100.51|1e2`},
	{
		`{"type":"array","uniqueItems":true,"items":{"enum":["a","ab",1,10,true]}}`,
		`["ab","a",10,1,true]`, `["a","a"]|[1,10,1]|[true,true]`,
	},
	{`{"type":"array","uniqueItems":true}`, `[{"a":1},{"a":2},[1]]`, `[{"a":1,"b":2},{"b":2,"a":1.0}]|[1,1.0]`},
	{
		`{"type":"object","propertyNames":{"enum":["a","b"]},"additionalProperties":{"type":"null"},"minProperties":2}`,
		`{"b":null,"a":null}`, `{"a":null}|{"a":null,"c":null}|{"a":1,"b":null}`,
	},
	{`{"oneOf":[{"type":"integer"},{"type":"number","minimum":2}]}`, `1|2.5`, `3|1.5`},
	{
		`{"oneOf":[{"properties":{"l":{"$ref":"#"},"op":{"const":"-"}},"required":["l","op"],"type":"object",` +
			`"additionalProperties":false},{"properties":{"op":{"const":"x"}},"required":["op"],"type":"object"}]}`,
		`{"l":{"op":"x"},"op":"-"}`, `{"op":"-"}|{"l":{},"op":"-"}`,
	},
}

func compile(t testing.TB, schema string) *State {
	t.Helper()
	s, err := Compile([]byte(schema))
	if err != nil {
		t.Fatalf("%.200s: %v", schema, err)
	}
	return s
}

func TestAcceptsOnlyMatchingText(t *testing.T) {
	for _, tc := range cases {
		s := compile(t, tc.schema)
		for want, texts := range map[bool]string{true: tc.fit, false: tc.others} {
			for text := range strings.SplitSeq(texts, "|") {
				if s.After(text).Accepting() != want {
					t.Errorf("%s: accepting %.80q should be %t", tc.schema, text, want)
				}
			}
		}
		if len(s.Unsupported()) > 0 {
			t.Errorf("%s: %q are not enforced", tc.schema, s.Unsupported())
		}
	}
}

func TestRejectsInvalidSchemas(t *testing.T) {
	for _, schema := range []string{
		`{`, `1`, `{"$ref":"#"}`, `{"$ref":"other.json"}`, `{"type":"text"}`, `{"enum":[]}`, `{"minItems":-1}`,
		`{"type":"integer","minimum":0.2,"maximum":0.8}`, `{"type":"string","pattern":"^a{3}$","maxLength":2}`,
		`{"type":"object","properties":{"a":{"$ref":"#"}},"required":["a"]}`, `{"type":"number","minimum":1e999999999}`,
		strings.Repeat(`{"items":`, 200) + "{}" + strings.Repeat("}", 200),
	} {
		if _, err := Compile([]byte(schema)); err == nil {
			t.Errorf("%.40s was accepted", schema)
		}
	}
}

func TestNamesUnsupportedKeywords(t *testing.T) {
	s := compile(t, `{"contains":{},"properties":{"contains":{"format":"iban"},"b":{"pattern":"(a)\\1"}}}`)
	if want := []string{"contains", `format "iban"`, `pattern "(a)\\1"`}; !slices.Equal(s.Unsupported(), want) {
		t.Errorf("got %q, want %q", s.Unsupported(), want)
	}
}

func TestCostIsBounded(t *testing.T) {
	var choices []string
	for i := range 40 {
		choices = append(choices, fmt.Sprintf(`{"anyOf":[{"required":["a%d"]},{"required":["b%[1]d"]}]}`, i))
	}
	for _, schema := range []string{
		`{"type":"object","allOf":[` + strings.Join(choices, ",") + `]}`,
		`{"type":"string","pattern":"a[ab]{40}$","not":{"pattern":"a[ab]{40}$"}}`,
		`{"type":"string","pattern":"^(ab)*$","minLength":1000000}`,
	} {
		if _, err := Compile([]byte(schema)); !errors.Is(err, errTooComplex) {
			t.Errorf("%.60s: %v", schema, err)
		}
	}
	s := compile(t, `{"anyOf":[{"items":{"$ref":"#"},"maxItems":5},{"items":{"$ref":"#"},"maxItems":6}]}`)
	if s.After(strings.Repeat("[", 64)) != nil || !errors.Is(s.Err(), errTooComplex) {
		t.Errorf("an ambiguous schema gave the error %v", s.Err())
	}
}

func TestStepsConstrainPartOfAText(t *testing.T) {
	s, err := CompileSteps([]Step{
		{Pattern: `(?![^]*<c>)[^]*`, Next: []int{1, End}}, {Text: "<c>", Next: []int{2}},
		{Schema: []byte(`{"type":"integer"}`), Next: []int{3}}, {Text: "</c>", Next: []int{0}},
	})
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]bool{
		"é <c": true, "a<c>1</c>b<c>2</c>": true, "a<c>": false, "<c>x</c>": false,
	} {
		if s.After(text).Accepting() != want {
			t.Errorf("accepting %q should be %t", text, want)
		}
	}
}

// walk writes a random text. It fails if the grammar has a dead end, or if Allowed disagrees with After.
func walk(t *testing.T, s *State, seed uint64) (text string, complete bool) {
	pieces := []string{`",`, `":`, `"}`, `"]`, "ab", "10", `a"`}
	for b := range 256 {
		pieces = append(pieces, string([]byte{byte(b)}))
	}
	for r := rand.New(rand.NewPCG(seed, 0)); len(text) < 300 && !(s.Accepting() && r.IntN(4) == 0); {
		var next []string
		for i, allowed := range s.Allowed(pieces) {
			if piece := pieces[i]; allowed && strings.ContainsAny(piece, `"]}`) {
				next = append(next, slices.Repeat([]string{piece}, 8)...)
			} else if allowed {
				next = append(next, piece)
			}
		}
		if len(next) == 0 {
			return text, s.Accepting()
		}
		piece, before := next[r.IntN(len(next))], s
		s = s.After(piece)
		text += piece
		if s == nil {
			if before.Err() == nil {
				t.Errorf("the end of %q was allowed, and then rejected", text)
			}
			return text, false
		}
	}
	return text, s.Accepting()
}

// validator returns an independent validator, or nil if it cannot compile the schema.
func validator(schema string) *jsonschema.Schema {
	c := jsonschema.NewCompiler()
	c.UseLoader(jsonschema.SchemeURLLoader{})
	document, err := jsonschema.UnmarshalJSON(strings.NewReader(schema))
	if err != nil || c.AddResource("schema://request/", document) != nil {
		return nil
	}
	v, _ := c.Compile("schema://request/")
	return v
}

func checkGenerated(t *testing.T, schema string, seeds uint64) {
	v := validator(schema)
	for seed := range seeds {
		text, complete := walk(t, compile(t, schema), seed)
		if !complete && len(text) < 300 {
			t.Errorf("%s: nothing can follow %q", schema, text)
		}
		if instance, err := jsonschema.UnmarshalJSON(strings.NewReader(text)); complete &&
			(err != nil || v != nil && v.Validate(instance) != nil) {
			t.Errorf("%s: generated the invalid %q", schema, text)
		}
	}
}

func TestGeneratedTextIsValid(t *testing.T) {
	for _, tc := range cases {
		checkGenerated(t, tc.schema, 8)
	}
	for format := range formats {
		checkGenerated(
			t,
			`{"$schema":"http://json-schema.org/draft-07/schema#","type":"string","format":"`+format+`"}`,
			4,
		)
	}
}

func FuzzWhatFitsIsJSON(f *testing.F) {
	for i, tc := range cases {
		f.Add(tc.schema, uint64(i))
	}
	f.Fuzz(func(t *testing.T, schema string, seed uint64) {
		if s, err := Compile([]byte(schema)); err == nil {
			if text, complete := walk(t, s, seed); complete && (!json.Valid([]byte(text)) || !utf8.ValidString(text)) {
				t.Errorf("%q fits", text)
			}
		}
	})
}
