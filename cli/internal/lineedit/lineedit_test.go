package lineedit

import (
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestTypedMessagesMaySpanLines(t *testing.T) {
	input := New(strings.NewReader("one\r\n\"\"\"two\n\nlines\"\"\"\n\"\"\"\nthree\n\"\"\"\nlast"), io.Discard, "")
	var got []string
	for {
		text, err := input.ReadMessage(t.Context())
		if err == io.EOF {
			break
		}
		got = append(got, text)
	}
	if want := []string{"one", "two\n\nlines", "three", "last"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestHistoryKeepsTheNewestMessagesExceptPrivateOnes(t *testing.T) {
	h := history{path: filepath.Join(t.TempDir(), "history")}
	for i := range maxHistory + 1 {
		h.save(fmt.Sprint("a\n", i))
	}
	h.save(" private")
	h = history{path: h.path}
	h.load()
	if h.Len() != maxHistory || h.At(0) != fmt.Sprint("a␤", maxHistory) {
		t.Errorf("%d messages, the newest being %q", h.Len(), h.At(0))
	}
}
