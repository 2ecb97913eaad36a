package openai

import (
	"bytes"
	"unicode/utf8"

	"idlemesh/gpu/model/protocol"
)

// A choice assembles the text of one completion from its tokens. It holds back trailing text that could be the start
// of a stop sequence, a multi-byte character or a tool call.
type choice struct {
	index int
	stop  []string
	tools *tools

	text       []byte
	characters int
	emitted    int // bytes of text already emitted
	begun      bool
	tokens     []token // tokens with logprobs that have not been emitted
	finish     string

	prompt, cached, generated int
}

type token struct {
	at, character int // start offset in bytes and in characters
	logprobs      []protocol.Logprob
}

// A delta is the output that a choice has produced since its previous delta.
type delta struct {
	index  int
	first  bool
	text   string
	tokens []token
	calls  []toolCall
	finish string
}

func (c *choice) add(ev protocol.Event) {
	if c.generated == 0 {
		c.prompt, c.cached = ev.Prompt, ev.Cached
	}
	switch ev.Kind {
	case protocol.Wrote:
		c.write(ev)
	case protocol.Cut:
		c.finish = "length"
	default:
		c.finish = "stop"
	}
}

func (c *choice) write(ev protocol.Event) {
	before := len(c.text)
	if len(ev.Odds) > 0 {
		c.tokens = append(c.tokens, token{before, c.characters, ev.Odds})
	}
	for _, b := range ev.Text {
		if utf8.RuneStart(b) {
			c.characters++
		}
	}
	c.text, c.generated = append(c.text, ev.Text...), c.generated+1
	end := len(c.text)
	for _, stop := range c.stop {
		from := max(0, before-len(stop))
		if i := bytes.Index(c.text[from:], []byte(stop)); i >= 0 && stop != "" {
			end, c.finish = min(end, from+i), "stop"
		}
	}
	c.text = c.text[:end]
}

func (c *choice) flush() delta {
	p, end := delta{index: c.index, first: !c.begun, finish: c.finish}, len(c.text)
	if c.finish == "" {
		end = c.safeLen()
	} else if c.tools != nil {
		at := c.tools.start(c.text)
		if p.calls = c.tools.parse(c.text[at:]); p.calls != nil {
			end, p.finish = max(at, c.emitted), "tool_calls"
		}
	}
	n := 0
	for n < len(c.tokens) && (c.tokens[n].at < end || c.finish == "length") {
		n++
	}
	p.text, p.tokens = string(c.text[c.emitted:end]), c.tokens[:n]
	c.emitted, c.tokens, c.begun = end, c.tokens[n:], true
	return p
}

// safeLen returns how many bytes of the text can be sent now, because no later token can change their meaning.
func (c *choice) safeLen() int {
	end := len(c.text)
	for at := end - 1; at >= max(0, len(c.text)-utf8.UTFMax); at-- {
		if !utf8.FullRune(c.text[at:]) {
			end = at
		}
	}
	for _, stop := range c.stop {
		end = min(end, partialMatch(c.text, stop))
	}
	if c.tools != nil {
		end = min(end, c.tools.start(c.text))
	}
	return max(end, c.emitted)
}

// partialMatch checks whether the text ends with the beginning of the marker. It returns the offset of the longest
// such match, or len(text) if there is none.
func partialMatch(text []byte, mark string) int {
	n := min(len(text), len(mark))
	for string(text[len(text)-n:]) != mark[:n] {
		n--
	}
	return len(text) - n
}
