package openai

import (
	"slices"
	"testing"
	"unicode/utf8"

	"idlemesh/gpu/model/protocol"
)

func TestOutputIsIndependentOfTokenBoundaries(t *testing.T) {
	const call, called = `{"name": "f", "arguments": {"s":"</tool_call>"}}`, `f"{\"s\":\"</tool_call>\"}"`
	for written, want := range map[string][2]string{
		"né 😀 EN END more": {"né 😀 EN "},
		"a <tool EN":       {"a <tool EN"},
		"So.<tool_call>\n" + call + "\n</tool_call>\n<tool_call>" + call + "</tool_call>": {"So.", called + called},
		"[TOOL_CALLS]f[ARGS]{}[TOOL_CALLS]f[ARGS]{}":                                      {"", `f"{}"f"{}"`},
		"[TOOL_CALLS] [" + call + "]":                                                     {"", called},
		` {"name": "f", "parameters": {}}`:                                                {"", `f"{}"`},
		`{"name": "g", "arguments": {}}`:                                                  {`{"name": "g", "arguments": {}}`},
		`<tool_call>{"name": "f", "arg`:                                                   {`<tool_call>{"name": "f", "arg`},
	} {
		for size := 1; size <= len(written); size++ {
			var got [2]string
			c := choice{stop: []string{"END", ""}, tools: &tools{names: []string{"f"}, parallel: true}}
			for pieces := slices.Collect(slices.Chunk([]byte(written), size)); c.finish == ""; {
				ev := protocol.Event{Kind: protocol.Stopped}
				if len(pieces) > 0 {
					ev, pieces = protocol.Event{Kind: protocol.Wrote, Text: pieces[0]}, pieces[1:]
				}
				c.add(ev)
				p := c.flush()
				if got[0] += p.text; !utf8.ValidString(p.text) {
					t.Fatalf("%q: a character is cut: %q", written, p.text)
				}
				for _, call := range p.calls {
					got[1] += call.Function.Name + string(call.Function.Arguments)
				}
			}
			if got != want {
				t.Fatalf("%q in pieces of %d: %q, want %q", written, size, got, want)
			}
		}
	}
}
