package output

import (
	"slices"
	"strings"

	"idlemesh/gpu/model/chattemplate"
)

const space = " \t\r\n"

// A parser holds the position within the output. Each state is a method that consumes some of the pending text, and
// returns false if it needs more.
type parser struct {
	state      func(*Decoder) bool
	pending    string
	last       bool // whether no more text will come
	skipSpace  bool // whether leading whitespace is dropped
	thoughtEnd string
	message    Kind // of the current message in the Harmony format

	// These offsets in the pending text are where the header of a possible call begins, and where the search for
	// markers resumes if it is none.
	headerAt, resumeAt int
	wrapped            bool // whether the arguments are a member of a JSON object
	scanner            jsonScanner
	tool               Tool // of the call in XML
	parameters         int  // of that call so far
}

// startsWith reports which of the markers begins text. It also reports whether more text is needed to tell.
func (d *Decoder) startsWith(text string, markers ...string) (marker string, wait bool) {
	for _, m := range markers {
		if strings.HasPrefix(text, m) {
			return m, false
		}
		wait = wait || !d.last && strings.HasPrefix(m, text)
	}
	return "", wait
}

func (d *Decoder) start() bool {
	text := strings.TrimLeft(d.pending, space)
	for _, markers := range chattemplate.Thoughts() {
		if found, wait := d.startsWith(text, markers[0]); wait {
			return false
		} else if found != "" {
			d.state, d.pending, d.thoughtEnd, d.skipSpace = (*Decoder).thought, text[len(found):], markers[1], true
			return true
		}
	}
	d.state = (*Decoder).answer
	return true
}

// until emits the pending text before the first of the markers. It keeps the whitespace before a marker pending, and
// returns the marker's offset in what remains.
func (d *Decoder) until(kind Kind, markers ...string) (at int, marker string) {
	if d.skipSpace {
		d.pending = strings.TrimLeft(d.pending, space)
		d.skipSpace = d.pending == ""
	}
	at, marker = firstOf(d.pending, markers...)
	end := at
	if marker == "" && !d.last {
		end = partialMatch(d.pending, markers...)
	}
	if marker != "" || !d.last && len(markers) > 0 {
		end = len(strings.TrimRight(d.pending[:end], space))
	}
	d.emit(kind, d.pending[:end])
	d.pending = d.pending[end:]
	return at - end, marker
}

func (d *Decoder) thought() bool {
	at, marker := d.until(Reasoning, d.thoughtEnd)
	if marker != "" {
		d.state, d.pending, d.thoughtEnd, d.skipSpace = (*Decoder).answer, d.pending[at+len(marker):], "", true
	}
	return marker != ""
}

// answer recognises a call without a marker, which can only begin the answer.
func (d *Decoder) answer() bool {
	text, s := strings.TrimLeft(d.pending, space), d.syntax
	bare := len(s.Tools) > 0 && (!s.Constrained || forms[s.Format].bare)
	if bare && text == "" && !d.last {
		return false
	}
	d.state = (*Decoder).text
	if bare && strings.HasPrefix(text, "{") {
		d.state, d.headerAt, d.resumeAt = (*Decoder).header, 0, 0
	}
	return true
}

const functionTag = "<function="

// callMarkers are what Hermes and Qwen, Mistral, Llama 3, Phi-4, Gemma 4 and Qwen3-Coder write before a call.
var callMarkers = []string{
	"<tool_call>", "[TOOL_CALLS]", "<|python_tag|>", "<|tool_call|>", "<|tool_call>", functionTag,
}

func (d *Decoder) text() bool {
	markers := callMarkers
	if len(d.syntax.Tools) == 0 {
		markers = nil
	} else if d.syntax.Constrained {
		markers = []string{forms[d.syntax.Format].marker}
	}
	at, marker := d.until(Text, markers...)
	if marker == "" {
		return false
	}
	d.state, d.headerAt, d.resumeAt = (*Decoder).header, at+len(marker), at+len(marker)
	if marker == functionTag {
		d.headerAt = at
	}
	return true
}

// header waits until the name of a call and the start of its arguments are known. Until then, it can still be text.
func (d *Decoder) header() bool {
	h, result := d.parseHeader(d.pending[d.headerAt:])
	if result == incomplete && !d.last {
		return false
	} else if result != complete {
		d.emit(Text, d.pending[:d.resumeAt])
		d.state, d.pending = (*Decoder).text, d.pending[d.resumeAt:]
		return true
	}
	if !d.beginCall(h.tool.Name) {
		return false
	}
	d.pending, d.wrapped, d.scanner, d.state = h.rest, h.wrapped, jsonScanner{}, (*Decoder).arguments
	if h.arguments != "" {
		d.emit(Call, h.arguments)
		d.state = (*Decoder).afterCall
	} else if h.xml {
		d.emit(Call, "{")
		d.state, d.tool, d.parameters = (*Decoder).parameter, h.tool, 0
	}
	return true
}

func (d *Decoder) arguments() bool {
	n, done := d.scanner.scan(d.pending)
	d.emit(Call, d.pending[:n])
	d.pending = d.pending[n:]
	if done && d.wrapped {
		d.state, d.scanner = (*Decoder).restOfObject, jsonScanner{depth: 1}
	} else if done {
		d.state = (*Decoder).afterCall
	}
	return done
}

// restOfObject skips the members that follow the arguments, such as Mistral's ID.
func (d *Decoder) restOfObject() bool {
	n, done := d.scanner.scan(d.pending)
	d.pending = d.pending[n:]
	if done {
		d.state = (*Decoder).afterCall
	}
	return done
}

var callEnds = []string{"</tool_call>", "</function>", "<|/tool_call|>", "<tool_call|>", "]", ",", ";"}

func (d *Decoder) afterCall() bool {
	text := strings.TrimLeft(d.pending, space)
	switch marker, wait := d.startsWith(text, callEnds...); {
	case wait || text == "":
		return false
	case marker != "":
		d.pending = text[len(marker):]
	case text[0] == '{':
		d.state, d.headerAt, d.resumeAt = (*Decoder).header, 0, 0
	default: // Whitespace is kept only where it separates this text from an earlier one.
		d.state = (*Decoder).text
		d.skipSpace = !slices.ContainsFunc(d.Parts, func(p Part) bool { return p.Kind == Text })
	}
	return true
}

// A jsonScanner finds the end of a JSON object that arrives in pieces.
type jsonScanner struct {
	depth             int
	inString, escaped bool
}

// scan returns how much of text belongs to the object. A tag outside a string ends an object that lacks a bracket.
func (s *jsonScanner) scan(text string) (n int, done bool) {
	for i, b := range []byte(text) {
		switch {
		case s.inString:
			s.inString, s.escaped = s.escaped || b != '"', !s.escaped && b == '\\'
		case b == '"':
			s.inString = true
		case b == '<':
			return i, true
		case b == '{' || b == '[':
			s.depth++
		case b == '}' || b == ']':
			if s.depth--; s.depth == 0 {
				return i + 1, true
			}
		}
	}
	return len(text), false
}
