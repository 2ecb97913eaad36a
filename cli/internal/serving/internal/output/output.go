// Package output divides what a language model writes into reasoning, text and tool calls, while it is being written.
//
// The result does not depend on where the tokens begin and end. The package also builds the grammars that make a
// model write valid calls. A Decoder is not safe for concurrent use.
package output

import (
	"crypto/rand"
	"encoding/json"
	"strings"
	"unicode/utf8"

	"idlemesh/gpu/model/chattemplate"
)

// A Tool is a function that the model may call.
type Tool struct {
	Name       string
	Parameters json.RawMessage // a JSON Schema, or empty
	Strict     bool
}

// A Syntax says what a model's output may contain. The zero value describes plain text.
type Syntax struct {
	Stop []string
	// MayThink lets the output begin with reasoning. Thinking is the marker that ends reasoning which the prompt has
	// already begun.
	MayThink bool
	Thinking string

	Tools  []Tool
	Format chattemplate.CallFormat
	// Single ends the output where a second call begins.
	Single bool
	// Constrained restricts calls to the Format, because a grammar checks their arguments only in that one.
	Constrained bool
}

// A Kind is the type of a Part.
type Kind uint8

// These are the kinds of parts.
const (
	Text Kind = iota
	Reasoning
	Call
)

// A Part is a consecutive piece of output of one kind. The Text of a call is its arguments as JSON.
type Part struct {
	Kind     Kind
	ID, Name string // of a call
	Text     []byte
}

// An Event reports that text was appended to the part with the given index. The first event of a call has no text.
type Event struct {
	Part   int
	Begins bool
	Text   string
}

// A Decoder decodes one completion.
type Decoder struct {
	Parts []Part
	// Ended is true once a stop sequence or a surplus call has ended the output. Stop is that sequence.
	Ended bool
	Stop  string
	// Released counts the bytes that can no longer be part of a stop sequence or of an unfinished character.
	Released int

	syntax Syntax
	held   string // bytes that are not released
	events []Event
	parser
}

// NewDecoder returns a decoder at the start of an output.
func NewDecoder(s Syntax) *Decoder {
	d := &Decoder{syntax: s}
	switch {
	case s.Format == chattemplate.HarmonyCalls:
		d.state = (*Decoder).harmonyHeader
	case s.Thinking != "":
		d.state, d.thoughtEnd, d.skipSpace = (*Decoder).thought, s.Thinking, true
	case s.MayThink:
		d.state = (*Decoder).start
	default:
		d.state = (*Decoder).answer
	}
	return d
}

// Write consumes the next bytes of the output, which end it if last is set, and returns what they have made certain.
func (d *Decoder) Write(text string, last bool) []Event {
	d.held, d.events = d.held+text, nil
	end, stop := firstOf(d.held, d.syntax.Stop...)
	if stop != "" {
		d.Ended, d.Stop, last = true, stop, true
	} else if !last {
		for at := len(d.held) - 1; at >= max(0, len(d.held)-utf8.UTFMax); at-- {
			if !utf8.FullRuneInString(d.held[at:]) {
				end = at
			}
		}
		end = min(end, partialMatch(d.held, d.syntax.Stop...))
	}
	d.pending, d.held, d.Released, d.last = d.pending+d.held[:end], d.held[end:], d.Released+end, last
	for d.state(d) {
	}
	return d.events
}

// Thinking reports whether the output is within its reasoning.
func (d *Decoder) Thinking() bool { return d.thoughtEnd != "" }

// Calls returns the number of calls among the first n parts.
func (d *Decoder) Calls(n int) (calls int) {
	for _, p := range d.Parts[:n] {
		if p.Kind == Call {
			calls++
		}
	}
	return calls
}

func (d *Decoder) emit(kind Kind, text string) {
	if text == "" {
		return
	}
	begins := len(d.Parts) == 0 || d.Parts[len(d.Parts)-1].Kind != kind
	if begins {
		d.Parts = append(d.Parts, Part{Kind: kind})
	}
	i := len(d.Parts) - 1
	d.Parts[i].Text, d.events = append(d.Parts[i].Text, text...), append(d.events, Event{i, begins, text})
}

// beginCall starts a call, unless only one is allowed and it exists already.
func (d *Decoder) beginCall(name string) bool {
	if d.syntax.Single && d.Calls(len(d.Parts)) > 0 {
		d.Ended, d.state = true, func(*Decoder) bool { return false }
		return false
	}
	// Mistral's templates require IDs of nine characters.
	d.Parts = append(d.Parts, Part{Kind: Call, ID: rand.Text()[:9], Name: name})
	d.events = append(d.events, Event{Part: len(d.Parts) - 1, Begins: true})
	return true
}

// firstOf returns the earliest of the markers in text and its offset, or len(text) if there is none.
func firstOf(text string, markers ...string) (at int, marker string) {
	at = len(text)
	for _, m := range markers {
		if i := strings.Index(text, m); m != "" && i >= 0 && i < at {
			at, marker = i, m
		}
	}
	return at, marker
}

// partialMatch returns the offset of the longest end of text that begins one of the markers, or len(text).
func partialMatch(text string, markers ...string) int {
	at := len(text)
	for _, m := range markers {
		n := min(len(text), len(m))
		for text[len(text)-n:] != m[:n] {
			n--
		}
		at = min(at, len(text)-n)
	}
	return at
}
