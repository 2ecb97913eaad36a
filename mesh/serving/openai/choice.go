package openai

import (
	"bytes"
	"unicode/utf8"

	"idlemesh/gpu/model/protocol"
)

// A choice makes text of one answer's tokens. It holds back what may yet become a stop, a character
// or a call of a tool.
type choice struct {
	index int
	stop  []string
	tools *tools

	text       []byte
	characters int
	taken      int // bytes of text
	begun      bool
	tokens     []token // not yet taken, if they have odds
	finish     string

	prompt, cached, written int
}

type token struct {
	at, character int // where it begins
	odds          []protocol.Logprob
}

// A part is what a choice has gained.
type part struct {
	index  int
	first  bool
	text   string
	tokens []token
	calls  []toolCall
	finish string
}

func (c *choice) add(ev protocol.Event) {
	if c.written == 0 {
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
	c.text, c.written = append(c.text, ev.Text...), c.written+1
	end := len(c.text)
	for _, stop := range c.stop {
		from := max(0, before-len(stop))
		if i := bytes.Index(c.text[from:], []byte(stop)); i >= 0 && stop != "" {
			end, c.finish = min(end, from+i), "stop"
		}
	}
	c.text = c.text[:end]
}

func (c *choice) take() part {
	p, end := part{index: c.index, first: !c.begun, finish: c.finish}, len(c.text)
	if c.finish == "" {
		end = c.settled()
	} else if c.tools != nil {
		at := c.tools.start(c.text)
		if p.calls = c.tools.parse(c.text[at:]); p.calls != nil {
			end, p.finish = max(at, c.taken), "tool_calls"
		}
	}
	n := 0
	for n < len(c.tokens) && (c.tokens[n].at < end || c.finish == "length") {
		n++
	}
	p.text, p.tokens = string(c.text[c.taken:end]), c.tokens[:n]
	c.taken, c.tokens, c.begun = end, c.tokens[n:], true
	return p
}

// settled returns how much of the text stays text whatever follows.
func (c *choice) settled() int {
	end := len(c.text)
	for at := end - 1; at >= max(0, len(c.text)-utf8.UTFMax); at-- {
		if !utf8.FullRune(c.text[at:]) {
			end = at
		}
	}
	for _, stop := range c.stop {
		end = min(end, begins(c.text, stop))
	}
	if c.tools != nil {
		end = min(end, c.tools.start(c.text))
	}
	return max(end, c.taken)
}

// begins returns from where on text is the beginning of mark; at the latest, that is its end.
func begins(text []byte, mark string) int {
	n := min(len(text), len(mark))
	for string(text[len(text)-n:]) != mark[:n] {
		n--
	}
	return len(text) - n
}
