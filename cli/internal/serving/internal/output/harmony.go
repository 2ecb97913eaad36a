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

// harmonyHeader is the state before a message. Text that does not begin like a header is taken for the answer. Like
// every state, it reports false if it needs more text.
func (d *Decoder) harmonyHeader() bool {
	text := strings.TrimLeft(d.pending, space)
	opening, undecided := d.startsWith(text, harmonyStart, harmonyChannel, harmonyMessage, "to=")
	header, _, complete := strings.Cut(text[:min(len(text), maxHarmonyHeader)], harmonyMessage)
	mayBecomeComplete := opening != "" && !complete && len(text) < maxHarmonyHeader
	if undecided || mayBecomeComplete {
		return false
	}
	d.state = (*Decoder).harmonyBody
	d.message = Text
	if opening == "" || !complete {
		return true
	}
	d.pending = text[len(header)+len(harmonyMessage):]
	return d.beginHarmonyMessage(header)
}

// beginHarmonyMessage starts the call, the reasoning or the text that a header announces.
func (d *Decoder) beginHarmonyMessage(header string) bool {
	if tool, ok := d.harmonyTool(header); ok {
		d.message = Call
		return d.beginCall(tool)
	}
	if strings.Contains(header, harmonyChannel+"analysis") {
		d.message = Reasoning
		d.thoughtEnd = harmonyEnd
	}
	// Consecutive messages of one kind become paragraphs of one part.
	if n := len(d.Parts); n > 0 && d.Parts[n-1].Kind == d.message {
		d.emit(d.message, "\n\n")
	}
	return true
}

// harmonyTool returns the recipient of a header, if that is one of the request's tools.
func (d *Decoder) harmonyTool(header string) (name string, ok bool) {
	match := harmonyRecipient.FindStringSubmatch(header)
	if match == nil {
		return "", false
	}
	return match[1], slices.ContainsFunc(d.syntax.Tools, func(t Tool) bool { return t.Name == match[1] })
}

// harmonyBody is the state within a message, which emits its content up to the end marker.
func (d *Decoder) harmonyBody() bool {
	// Under a grammar, a call or an answer is the last message, and its JSON strings may contain the end marker.
	if d.syntax.Constrained && d.message != Reasoning {
		d.until(d.message)
		return false
	}
	at, marker := d.until(d.message, harmonyEnd)
	if marker == "" {
		return false
	}
	d.state = (*Decoder).harmonyHeader
	d.pending = d.pending[at+len(marker):]
	d.thoughtEnd = ""
	return true
}
