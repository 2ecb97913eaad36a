package output

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/grammar"
)

// A form is the text around the arguments of calls in one format: marker, begin, head, arguments, tail, and then
// either end, or separator and the next head.
type form struct {
	marker, begin, head, tail, separator, end string // begin is a pattern, and head formats the name
	bare                                      bool   // whether a call may begin the answer without the marker
}

const jsonHead = `{"name": %s, "arguments": `

var forms = map[chattemplate.CallFormat]form{
	chattemplate.BareCalls:  {marker: "<|python_tag|>", head: jsonHead, tail: "}", bare: true},
	chattemplate.LlamaCalls: {marker: "<|python_tag|>", head: `{"name": %s, "parameters": `, tail: "}", bare: true},
	chattemplate.TaggedCalls: {
		"<tool_call>", `\n`, jsonHead, "}", "\n</tool_call>\n<tool_call>\n", "\n</tool_call>", false,
	},
	chattemplate.MistralCalls: {"[TOOL_CALLS]", ` ?\[`, jsonHead, "}", ", ", "]", false},
	chattemplate.TekkenCalls:  {marker: "[TOOL_CALLS]", head: "%s[ARGS]", separator: "[TOOL_CALLS]"},
	chattemplate.PhiCalls:     {"<|tool_call|>", `\[`, jsonHead, "}", ", ", "]<|/tool_call|>", false},
	chattemplate.GemmaCalls: {
		marker: "<|tool_call>", head: gemmaCall + "%s", separator: "<tool_call|><|tool_call>", end: "<tool_call|>",
	},
	chattemplate.HarmonyCalls: {
		marker: harmonyChannel + "commentary", head: " to=functions.%s <|constrain|>json" + harmonyMessage,
	},
}

// A Constraint says what the answer must be. Reasoning before it stays free.
type Constraint struct {
	// Schema or Pattern, if set, describes an answer that is not a call.
	Schema  json.RawMessage
	Pattern string
	// MustCall excludes every answer but calls.
	MustCall bool
	// Thought holds the markers of reasoning that the model may begin. They are empty if it may not.
	Thought [2]string
}

type steps []grammar.Step

func (s *steps) add(step grammar.Step, next ...int) int {
	step.Next = next
	*s = append(*s, step)
	return len(*s) - 1
}

// without returns a pattern for the texts that do not contain marker.
func without(marker string) string { return `(?![^]*` + regexp.QuoteMeta(marker) + `)[^]*` }

// Grammar returns the steps of an output that meets the constraint, and whose calls have valid arguments.
func (s Syntax) Grammar(c Constraint) []grammar.Step {
	all, f := steps{{}}, forms[s.Format]
	free := !c.MustCall && c.Schema == nil && c.Pattern == ""
	var answers []int
	marker := grammar.End
	if len(s.Tools) > 0 {
		var heads []int
		marker, heads = s.addCalls(&all, free)
		answers = []int{marker}
		if f.bare {
			answers = heads
		}
	}
	afterThought, harmony := `[ \n]{0,2}`, s.Format == chattemplate.HarmonyCalls
	if harmony {
		afterThought = regexp.QuoteMeta(harmonyStart + "assistant")
	}
	answer := grammar.Step{Schema: c.Schema, Pattern: c.Pattern}
	switch {
	case harmony && !c.MustCall:
		if free {
			answer.Pattern = without(harmonyEnd)
		}
		final := grammar.Step{Text: harmonyChannel + "final" + harmonyMessage}
		answers = append(answers, all.add(final, all.add(answer, grammar.End)))
	case free:
		pattern := without(f.marker)
		if f.bare {
			pattern = `(?!\s*\{)` + pattern
		}
		// The decoder takes any of these markers for reasoning, and looks for a call after it.
		for _, markers := range chattemplate.Thoughts() {
			if c.Thought[0] != "" || f.bare {
				pattern = `(?!\s*` + regexp.QuoteMeta(markers[0]) + `)` + pattern
			}
		}
		answers = append(answers, all.add(grammar.Step{Pattern: pattern}, marker, grammar.End))
	case !c.MustCall:
		answers = append(answers, all.add(answer, grammar.End))
	}
	think := func(end string) int {
		after := all.add(grammar.Step{Text: end}, all.add(grammar.Step{Pattern: afterThought}, answers...))
		return all.add(grammar.Step{Pattern: without(end)}, after)
	}
	all[0].Next = answers
	switch {
	case s.Thinking != "":
		all[0].Next = []int{think(s.Thinking)}
	case c.Thought[0] != "":
		all[0].Next = append(slices.Clip(answers), all.add(grammar.Step{Text: c.Thought[0]}, think(c.Thought[1])))
		fallthrough
	case c.Pattern == "":
		all[0].Pattern = " ?" // SentencePiece models begin with a space.
	}
	return all
}

// addCalls adds the steps of one or more calls, and returns those of the marker and of each tool's head. If onlyStrict
// is set, the arguments of other tools may be any object.
func (s Syntax) addCalls(all *steps, onlyStrict bool) (marker int, heads []int) {
	f := forms[s.Format]
	tail := all.add(grammar.Step{Text: f.tail}, all.add(grammar.Step{Text: f.end}, grammar.End))
	for _, t := range s.Tools {
		schema, name := t.Parameters, quote(t.Name)
		var keywords map[string]json.RawMessage
		if onlyStrict && !t.Strict {
			schema = []byte(`{"type":"object"}`)
		} else if json.Unmarshal(schema, &keywords) != nil || len(keywords) == 0 {
			schema = []byte(`{"const":{}}`)
		}
		if !strings.HasPrefix(f.head, "{") { // The name is not within a JSON object.
			name = t.Name
		}
		arguments := all.add(grammar.Step{Schema: schema}, tail)
		heads = append(heads, all.add(grammar.Step{Text: fmt.Sprintf(f.head, name)}, arguments))
	}
	if !s.Single && f.separator != "" {
		separator := all.add(grammar.Step{Text: f.separator}, heads...)
		(*all)[tail].Next = append((*all)[tail].Next, separator)
	}
	return all.add(grammar.Step{Text: f.marker}, all.add(grammar.Step{Pattern: f.begin}, heads...)), heads
}
