package lineedit

import (
	"bufio"
	"strings"
)

const (
	ctrlC                = 3
	pasteStart, pasteEnd = "\x1b[200~", "\x1b[201~"
	// clearAndEnter is Ctrl-E, Ctrl-U and Enter.
	clearAndEnter = "\x05\x15\r"
)

// A keyReader tracks what term.Terminal does not report: whether a line ended within a paste, and whether it was
// Ctrl-C or Ctrl-D that ended the input. It passes on one byte at a time, so its state is that of the last key handled.
type keyReader struct {
	in                   *bufio.Reader
	recent               string // the last bytes, as many as a paste marker has
	bracketed, discarded bool
}

func (k *keyReader) Read(p []byte) (int, error) {
	b, err := k.in.ReadByte()
	if err == nil && b == '\n' && strings.HasSuffix(k.recent, "\r") && k.inPaste() {
		b, err = k.in.ReadByte()
	}
	if err != nil {
		return 0, err
	}
	k.recent = k.recent[max(0, len(k.recent)+1-len(pasteStart)):] + string([]byte{b})
	switch {
	case k.recent == pasteStart, k.recent == pasteEnd:
		k.bracketed = k.recent == pasteStart
	case b == ctrlC && !k.bracketed:
		k.discarded = true
		return copy(p, clearAndEnter), nil
	}
	return copy(p, []byte{b}), nil
}

// inPaste reports whether more of a pasted block follows. A terminal that does not mark pastes still delivers them
// faster than anyone types.
func (k *keyReader) inPaste() bool { return k.bracketed || k.in.Buffered() > 0 }
