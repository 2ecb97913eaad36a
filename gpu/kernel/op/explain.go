package op

import "strings"

// A note explains the error messages that contain its phrase.
type note struct{ phrase, text string }

// Explain appends notes to the message with which a device refused a list. They name kernels, element types and the
// builders' fields, and say what to do. The device cannot do so, because transcripts record its messages. The errors of
// guest.Device.Submit already have these notes.
func Explain(message string) string {
	var notes []string
	for _, fields := range fieldNotes {
		if !strings.Contains(message, fields.phrase) {
			continue
		}
		for text := range strings.SplitSeq(fields.text, ",") {
			if slot, _, _ := strings.Cut(text, " "); mentions(message, slot) {
				notes = append(notes, text)
			}
		}
	}
	for _, hint := range hints {
		if mentions(message, hint.phrase) {
			notes = append(notes, hint.text)
		}
	}
	if len(notes) == 0 {
		return message
	}
	return message + " (" + strings.Join(notes, "; ") + ")"
}

// mentions reports whether the message contains the phrase as whole words.
func mentions(message, phrase string) bool {
	inWord := func(i int) bool {
		if i < 0 || i >= len(message) {
			return false
		}
		c := message[i]
		return '0' <= c && c <= '9' || 'A' <= c && c <= 'Z' || 'a' <= c && c <= 'z'
	}
	for i := range len(message) {
		if strings.HasPrefix(message[i:], phrase) && !inWord(i-1) && !inWord(i+len(phrase)) {
			return true
		}
	}
	return false
}
