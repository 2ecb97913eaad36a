package output

import (
	"regexp"
	"slices"
	"strings"
)

// In the Harmony format of gpt-oss, a reply is a series of messages. The header of each has a channel, and for a call
// also a recipient. The prompt ends within the first header.
const (
	harmonyStart   = "<|start|>"
	harmonyChannel = "<|channel|>"
	harmonyMessage = "<|message|>"
	harmonyEnd     = "<|end|>"

	maxHarmonyHeader = 256 // bytes, after which the text is taken for the answer
)

var harmonyRecipient = regexp.MustCompile(`to=(?:functions\.)?([^\s<]+)`)

func (d *Decoder) harmonyHeader() bool {
	text := strings.TrimLeft(d.pending, space)
	begin, wait := d.startsWith(text, harmonyStart, harmonyChannel, harmonyMessage, "to=")
	header, _, whole := strings.Cut(text[:min(len(text), maxHarmonyHeader)], harmonyMessage)
	if wait || begin != "" && !whole && len(text) < maxHarmonyHeader {
		return false
	}
	d.state, d.message = (*Decoder).harmonyBody, Text
	if begin == "" || !whole {
		return true
	}
	d.pending = text[len(header)+len(harmonyMessage):]
	to := harmonyRecipient.FindStringSubmatch(header)
	if to != nil && slices.ContainsFunc(d.syntax.Tools, func(t Tool) bool { return t.Name == to[1] }) {
		d.message = Call
		return d.beginCall(to[1])
	}
	if strings.Contains(header, harmonyChannel+"analysis") {
		d.message, d.thoughtEnd = Reasoning, harmonyEnd
	}
	if n := len(d.Parts); n > 0 && d.Parts[n-1].Kind == d.message {
		d.emit(d.message, "\n\n")
	}
	return true
}

func (d *Decoder) harmonyBody() bool {
	// A constrained grammar ends with this message, whose strings may hold anything.
	if d.syntax.Constrained && d.message != Reasoning {
		d.until(d.message)
		return false
	}
	at, marker := d.until(d.message, harmonyEnd)
	if marker != "" {
		d.state, d.pending, d.thoughtEnd = (*Decoder).harmonyHeader, d.pending[at+len(marker):], ""
	}
	return marker != ""
}
