//go:build unix

package lineedit

import (
	"bufio"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/creack/pty"
)

func TestEditingOnATerminal(t *testing.T) {
	t.Setenv("TERM", "xterm")
	user, tty, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer user.Close()
	defer tty.Close()
	screen, file := bufio.NewReader(user), filepath.Join(t.TempDir(), "history")
	await := func(text string) {
		for seen := ""; !strings.HasSuffix(seen, text); {
			more, err := screen.ReadString(text[len(text)-1])
			seen += more
			if err != nil {
				t.Fatalf("no %q in %q: %v", text, seen, err)
			}
		}
	}
	for _, c := range []struct {
		keys, want string
		err        error
	}{
		{keys: "bx\x7fd\x1b[Dc\x01ä\r", want: "äbcd"},
		{keys: "See " + pasteStart + "a\r\n\r\tb\r" + pasteEnd + "!\r", want: "See a\n\n\tb\n!"},
		{keys: "\x1b[A\r", want: "See a\n\n\tb\n!"},
		{keys: "\x1b[A\x1b[Ae\r", want: "äbcde"},
		{keys: "unmarked\rpaste\r", want: "unmarked\npaste"},
		{keys: "never mind\x03", err: ErrDiscarded},
		{keys: "\x04", err: io.EOF},
	} {
		e := New(tty, tty, file)
		var reader sync.WaitGroup
		reader.Go(func() {
			if got, err := e.ReadMessage(t.Context()); got != c.want || err != c.err {
				t.Errorf("%q gave %q, %v", c.keys, got, err)
			}
		})
		await(firstPrompt)
		fmt.Fprintln(e, "event")
		await("\x1b[4D\x1b[Kevent\r\n" + firstPrompt) // The prompt is erased, and drawn again below the event.
		user.WriteString(c.keys)
		await("\x1b[?2004l")
		reader.Wait()
	}
}
