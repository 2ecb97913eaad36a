package output

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/grammar"
)

var syntax = Syntax{Stop: []string{"END", ""}, MayThink: true, Tools: []Tool{{
	Name: "f", Strict: true,
	Parameters: []byte(`{"type":"object","properties":{"s":{"type":"string"},"n":{"type":"integer"},"b":{}}}`),
}}}

const call, called = `{"name": "f", "arguments": {"s":"\"}</tool_call>"}}`, `f({"s":"\"}</tool_call>"})`

var outputs = map[string]string{
	"né 😀 EN END more":    "text(né 😀 EN )",
	" a <tool EN\n":       "text( a <tool EN\n)",
	"<think>\n\n</think>": "",
	"\n<think>\nUse <tool_call>.\n</think>\n\nFour. ":  "think(Use <tool_call>.)text(Four. )",
	"[THINK]a[/THINK][TOOL_CALLS]f[CALL_ID]a1[ARGS]{}": "think(a)f({})",
	"<think>a</think>\n\n<tool_call>" + call:           "think(a)" + called,
	"<think>cut </thi":                                 "think(cut </thi)",
	"So.\n<tool_call>\n" + call + "\n</tool_call>\n<tool_call>" + call + "</tool_call>\nOk": "text(So.)" + called +
		called + "text(\nOk)",
	"<tool_call>" + call + "</tool_call>\nOne moment.": called +
		"text(One moment.)",
	"[TOOL_CALLS]f[ARGS]{}[TOOL_CALLS]f[ARGS]{}":                         "f({})f({})",
	`[TOOL_CALLS] [{"name":"f","arguments":{},"id":"a}"}, ` + call + "]": "f({})" + called,
	"<|tool_call|>[" + call + "]<|/tool_call|>":                          called,
	` {"type": "function", "name": "f", "parameters": {}}; ` + call:      "f({})" + called,
	`<|python_tag|>{"arguments": "{\"n\":1}", "name": "f"}`:              `f({"n":1})`,
	`<function=f>{"n": 1}</function>`:                                    `f({"n": 1})`,
	`<tool_call>{"name": "f"}</tool_call>`:                               "f({})",
	`<tool_call>{"name": "f", "arguments": {"n": 1`:                      `f({"n": 1)`,
	`{"name": "f", "arguments":: {}}`:                                    `text({"name": "f", "arguments":: {}})`,
	`{"name": "g", "arguments": {}}`:                                     `text({"name": "g", "arguments": {}})`,
	`{"name": "f", "age": 3}`:                                            `text({"name": "f", "age": 3})`,
	`a <tool_call>{"name": "f", "arg`:                                    `text(a <tool_call>{"name": "f", "arg)`,
	"<tool_call>\n<function=f>\n<parameter=s>\n1\n2\n</parameter>\n<parameter=n>\n3\n" +
		"<parameter=b>\nTrue\n</parameter>\n</function>\n</tool_call>": `f({"s": "1\n2", "n": 3, "b": true})`,
	"<|channel>thought\nHm.<channel|>" + `<|tool_call>call:f{s:<|"|>a:"}\<|"|>,b:[{x y:-1.5},true]}<tool_call|>` +
		"<|tool_call>call:f{}<tool_call|>": `think(Hm.)f({"s":"a:\"}\\","b":[{"x y":-1.5},true]})f({})`,
	"<|tool_call>call:f{s:bare}": "text(<|tool_call>call:f{s:bare})",
}

// decode feeds a text in pieces of the given size, and describes the parts that the events add up to.
func decode(t *testing.T, s Syntax, written string, size int) (description string) {
	d, texts := NewDecoder(s), []string{}
	for pieces, last := slices.Collect(slices.Chunk([]byte(written), size)), false; !last && !d.Ended; {
		piece := ""
		if last = len(pieces) == 0; !last {
			piece, pieces = string(pieces[0]), pieces[1:]
		}
		for _, ev := range d.Write(piece, last) {
			if ev.Begins {
				texts = append(texts, "")
			}
			texts[ev.Part] += ev.Text
			if utf8.ValidString(written) && !utf8.ValidString(ev.Text) {
				t.Fatalf("%q: a character is cut: %q", written, ev.Text)
			}
		}
	}
	for i, p := range d.Parts {
		description += fmt.Sprintf("%s(%s)", []string{"text", "think", p.Name}[p.Kind], p.Text)
		if string(p.Text) != texts[i] {
			t.Fatalf("%q: the events give %q for the part %q", written, texts[i], p.Text)
		}
	}
	return description
}

func TestOutputIsIndependentOfTokenBoundaries(t *testing.T) {
	for written, want := range outputs {
		for size := 1; size <= len(written); size++ {
			if got := decode(t, syntax, written, size); got != want {
				t.Errorf("%q in pieces of %d: %q, want %q", written, size, got, want)
				break
			}
		}
	}
}

// A model may omit, repeat or misplace any character of a call. A stream must read the result as a whole reply does.
func TestDamagedOutputIsIndependentOfTokenBoundaries(t *testing.T) {
	for written := range outputs {
		for i := range len(written) {
			before, after := written[:i], written[i:]
			requireSameWhenStreamed(t, syntax, before+after[1:])
			for _, inserted := range after[:1] + `:,"{}[]< ` {
				requireSameWhenStreamed(t, syntax, before+string(inserted)+after)
			}
		}
	}
}

func requireSameWhenStreamed(t *testing.T, s Syntax, written string) {
	t.Helper()
	if whole, bytewise := decode(t, s, written, len(written)+1), decode(t, s, written, 1); whole != bytewise {
		t.Errorf("%q gives %q whole and %q byte by byte", written, whole, bytewise)
	}
}

func TestArgumentsAreStreamed(t *testing.T) {
	d := NewDecoder(syntax)
	if events := d.Write(`<tool_call>{"name": "f", "arguments": {"s": "a`, false); len(events) != 2 ||
		d.Parts[0].Name != "f" || events[1].Text != `{"s": "a` {
		t.Errorf("got %+v", events)
	}
}

func TestPromptMayBeginTheThoughtAndCallsMayBeSingle(t *testing.T) {
	s := syntax
	s.Thinking, s.Single = "</think>", true
	if got := decode(t, s, "Hm.</think>"+call+call+" more", 3); got != "think(Hm.)"+called {
		t.Errorf("got %q", got)
	}
}

func TestGrammarAndDecoderAgreeOnEachFormat(t *testing.T) {
	for format, written := range map[chattemplate.CallFormat]string{
		chattemplate.BareCalls:    `{"name": "f", "arguments": {"n":1}}`,
		chattemplate.LlamaCalls:   `{"name": "f", "parameters": {"n":1}}`,
		chattemplate.TaggedCalls:  "<tool_call>\n{\"name\": \"f\", \"arguments\": {\"n\":1}}\n</tool_call>",
		chattemplate.MistralCalls: `[TOOL_CALLS][{"name": "f", "arguments": {"n":1}}]`,
		chattemplate.TekkenCalls:  `[TOOL_CALLS]f[ARGS]{"n":1}`,
		chattemplate.PhiCalls:     `<|tool_call|>[{"name": "f", "arguments": {"n":1}}]<|/tool_call|>`,
		chattemplate.GemmaCalls:   `<|tool_call>call:f{"n":1}<tool_call|>`,
	} {
		s := syntax
		s.Format, s.Constrained, written = format, true, "<think><tool_call></think>\n\n"+written
		for _, mustCall := range []bool{false, true} {
			g, err := grammar.CompileSteps(
				s.Grammar(Constraint{MustCall: mustCall, Thought: chattemplate.Thoughts()[0]}),
			)
			if !g.After(written).Accepting() || g.After(strings.Replace(written, "1", `"1"`, 1)) != nil ||
				g.After("Just text.").Accepting() == mustCall {
				t.Errorf("format %d, required %t: the grammar is wrong: %v", format, mustCall, err)
			}
		}
		if got := decode(t, s, written, 1); got != `think(<tool_call>)f({"n":1})` {
			t.Errorf("format %d: %q", format, got)
		}
	}
}

func FuzzDecoder(f *testing.F) {
	for written := range outputs {
		f.Add(written)
	}
	for written := range harmonyOutputs {
		f.Add(written)
	}
	f.Fuzz(func(t *testing.T, written string) {
		requireSameWhenStreamed(t, syntax, written)
		requireSameWhenStreamed(t, harmonySyntax(), written)
	})
}
