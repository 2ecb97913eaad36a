package term

import (
	"io"
	"regexp"
	"unicode"
	"unicode/utf8"
)

// Foreign returns a writer for text from another machine. On a terminal, the text keeps its colours, line ends and
// tabs, and loses all other control codes. A pipe or a file gets the exact bytes.
func Foreign(w io.Writer) io.Writer {
	if !IsTerminal(w) {
		return w
	}
	return &controlFilter{w: w}
}

// maxSequence bounds the bytes that a filter holds back for one escape sequence, and those of its style.
const maxSequence = 4096

// These expressions follow ECMA-48. A control string also ends with its line, so that it cannot swallow the rest.
var (
	escapeSequence = regexp.MustCompile(`^\x1b(\[[0-?]*[ -/]*[@-~]|[]PX^_][^\a\x1b\n]*(\a|\x1b\\)?|[ -/]*[0-~]|)`)
	openSequence   = regexp.MustCompile(`^\x1b(\[[0-?]*[ -/]*|[]PX^_][^\a\x1b\n]*\x1b?|[ -/]*)$`)
	setStyle       = regexp.MustCompile(`^\x1b\[[0-9;:]*m$`)
)

const resetStyle = "\x1b[0m"

// A controlFilter drops control codes from a stream, wherever that is cut into writes. Each write leaves the terminal
// in its default style, so the stream cannot hide what meshctl prints next.
type controlFilter struct {
	w       io.Writer
	pending []byte // the start of an escape sequence or of a character
	style   []byte // the sequences that have set the style since its last reset
}

func (f *controlFilter) Write(b []byte) (int, error) {
	text := append(f.pending, b...)
	shown := append([]byte(nil), f.style...)
	for len(text) > 0 && !isIncomplete(text) {
		r, size := utf8.DecodeRune(text)
		switch {
		case r == '\x1b':
			size = len(escapeSequence.Find(text))
			shown = f.appendStyle(shown, text[:size])
		case !unicode.IsControl(r) || r == '\n' || r == '\r' || r == '\t':
			shown = utf8.AppendRune(shown, r) // An invalid byte, which could be a control code, becomes U+FFFD.
		}
		text = text[size:]
	}
	f.pending = append([]byte(nil), text...)
	if len(f.style) > 0 {
		shown = append(shown, resetStyle...)
	}
	if _, err := f.w.Write(shown); err != nil {
		return 0, err
	}
	return len(b), nil
}

// isIncomplete reports whether further bytes could change how the start of a text is read.
func isIncomplete(text []byte) bool {
	return !utf8.FullRune(text) || text[0] == '\x1b' && len(text) < maxSequence && openSequence.Match(text)
}

// appendStyle appends an escape sequence to shown if it only sets the style.
func (f *controlFilter) appendStyle(shown, sequence []byte) []byte {
	if !setStyle.Match(sequence) {
		return shown
	}
	if s := string(sequence); s == resetStyle || s == "\x1b[m" {
		f.style = nil
	} else if len(f.style) < maxSequence {
		f.style = append(f.style, sequence...)
	} else {
		f.style = append(f.style[:0], sequence...)
	}
	return append(shown, sequence...)
}
