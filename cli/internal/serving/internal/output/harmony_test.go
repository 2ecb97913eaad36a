package output

import (
	"strings"
	"testing"

	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/grammar"
)

func harmonySyntax() Syntax {
	s := syntax
	s.Format = chattemplate.HarmonyCalls
	return s
}

const (
	analysis = "<|channel|>analysis<|message|>"
	next     = "<|end|><|start|>assistant"
	final    = "<|channel|>final<|message|>"
	callOfF  = "<|channel|>commentary to=functions.f <|constrain|>json<|message|>"
)

var harmonyOutputs = map[string]string{
	analysis + "Hm." + next + final + "Four <think>.":               "think(Hm.)text(Four <think>.)",
	analysis + "a" + next + analysis + "b" + next + "<|channel|>fi": "think(a\n\nb)",
	analysis + "Hm." + next + callOfF + `{"n":1}`:                   `think(Hm.)f({"n":1})`,
	" to=functions.f<|channel|>commentary json<|message|>{}":        "f({})",
	"<|channel|>commentary<|message|>Plan." + next + callOfF + "{}": "text(Plan.)f({})",
	"<|channel|>commentary to=functions.g<|message|>{}":             "text({})",
	" and so on":                             "text( and so on)",
	"<|channel|>" + strings.Repeat("x", 300): "text(<|channel|>" + strings.Repeat("x", 300) + ")",
}

func TestHarmonyChannelsBecomeParts(t *testing.T) {
	for written, want := range harmonyOutputs {
		for size := 1; size <= len(written); size++ {
			if got := decode(t, harmonySyntax(), written, size); got != want {
				t.Fatalf("%q in pieces of %d: %q, want %q", written, size, got, want)
			}
		}
	}
}

func TestHarmonyGrammarConstrainsOnlyTheLastMessage(t *testing.T) {
	s, number := harmonySyntax(), Constraint{Schema: []byte(`{"type":"integer"}`)}
	s.Constrained = true
	for _, tc := range []struct {
		Constraint
		last, want string // An empty result means that the grammar refuses the message.
	}{
		{number, final + "4", "text(4)"}, {number, final + "Four", ""}, {number, "4", ""},
		{Constraint{}, final + "Four", "text(Four)"}, {Constraint{}, callOfF + `{"n":"1"}`, ""},
		{Constraint{MustCall: true}, callOfF + `{"s":"<|end|>"}`, `f({"s":"<|end|>"})`},
		{Constraint{MustCall: true}, final + "4", ""},
	} {
		tc.Thought = [2]string{analysis, harmonyEnd}
		g, err := grammar.CompileSteps(s.Grammar(tc.Constraint))
		written := analysis + "Hm." + next + tc.last
		if got := decode(t, s, written, 1); err != nil || g.After(written).Accepting() != (tc.want != "") ||
			tc.want != "" && got != "think(Hm.)"+tc.want {
			t.Errorf("%q gives %q, want %q, or the grammar is wrong: %v", tc.last, got, tc.want, err)
		}
	}
}
