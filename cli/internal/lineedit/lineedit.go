// Package lineedit reads chat messages from a terminal, with line editing, history and pasted blocks.
//
// The terminal is in raw mode only while a message is typed. Only Editor.Write is safe for concurrent use.
package lineedit

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"unicode"

	"golang.org/x/term"
)

// ErrDiscarded means that the user pressed Ctrl-C instead of sending the message.
var ErrDiscarded = errors.New("the message was discarded")

const (
	firstPrompt, nextPrompt = ">>> ", "... "
	quotes                  = `"""`
)

// An Editor reads messages. Unless its input and output are terminals, it reads plain lines.
type Editor struct {
	in      io.Reader
	out     io.Writer
	keys    *keyReader
	history *history

	mu     sync.Mutex
	screen *term.Terminal // nil unless a message is being edited
}

// New returns an Editor that keeps its history in the given file.
func New(in io.Reader, out io.Writer, historyFile string) *Editor {
	return &Editor{in: in, out: out, keys: &keyReader{in: bufio.NewReader(in)}, history: &history{path: historyFile}}
}

// Write prints whole lines. While a message is being edited, they appear above it.
func (e *Editor) Write(lines []byte) (int, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.screen != nil {
		return e.screen.Write(lines)
	}
	return e.out.Write(lines)
}

// ReadMessage returns a line, a pasted block, or the lines between triple quotes. A read from a terminal cannot be
// interrupted, so if ctx is cancelled, its goroutine is left to end with the process and no other read may follow.
func (e *Editor) ReadMessage(ctx context.Context) (string, error) {
	readLine := e.readPlainLine
	if screen, restore := e.enterRawMode(); screen != nil {
		defer restore()
		readLine = func(prompt string) (string, bool, error) { return e.editLine(screen, prompt) }
	}
	var text string
	done := make(chan error, 1)
	go func() {
		var err error
		text, err = joinLines(readLine)
		done <- err
	}()
	select {
	case err := <-done:
		if err != nil {
			return "", err
		}
		e.history.save(text)
		return strings.TrimSpace(text), nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// enterRawMode returns nil if the terminal does not support editing.
func (e *Editor) enterRawMode() (screen *term.Terminal, restore func()) {
	in, _ := e.in.(*os.File)
	out, _ := e.out.(*os.File)
	width, height, err := term.GetSize(int(out.Fd()))
	if err != nil || os.Getenv("TERM") == "dumb" {
		return nil, nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	before, err := term.MakeRaw(int(in.Fd()))
	if err != nil {
		return nil, nil
	}
	e.history.load()
	screen = term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{e.keys, out}, "")
	_ = screen.SetSize(cmp.Or(width, 80), height) // An empty screen needs no write, which alone can fail.
	screen.SetBracketedPasteMode(true)
	screen.History, e.screen = e.history, screen
	return screen, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		screen.SetBracketedPasteMode(false)
		_ = term.Restore(int(in.Fd()), before) // This fails only if the terminal is gone.
		e.screen = nil
	}
}

func (e *Editor) editLine(screen *term.Terminal, prompt string) (line string, pasted bool, err error) {
	screen.SetPrompt(prompt)
	if line, err = screen.ReadLine(); err == term.ErrPasteIndicator {
		err = nil
	}
	if e.keys.discarded {
		e.keys.discarded = false
		return "", false, ErrDiscarded
	}
	return strings.ReplaceAll(line, newlineSymbol, "\n"), e.keys.inPaste(), err
}

func (e *Editor) readPlainLine(prompt string) (line string, pasted bool, err error) {
	fmt.Fprint(e, prompt)
	line, err = e.keys.in.ReadString('\n')
	return strings.TrimRight(line, "\r\n"), false, err
}

// joinLines reads the lines of one message. Quotes that are part of a pasted block do not end it.
func joinLines(readLine func(prompt string) (line string, pasted bool, err error)) (string, error) {
	var lines strings.Builder
	for prompt := firstPrompt; ; prompt = nextPrompt {
		line, pasted, err := readLine(prompt)
		lines.WriteString(line + "\n")
		text := strings.TrimRightFunc(lines.String(), unicode.IsSpace)
		rest, quoted := strings.CutPrefix(text, quotes)
		switch {
		case err != nil && (err != io.EOF || text == ""):
			return "", err
		case err == nil && (pasted || quoted && !strings.Contains(rest, quotes)):
		case quoted && (err != nil || strings.HasSuffix(rest, quotes)):
			return strings.TrimSuffix(rest, quotes), nil
		default:
			return text, nil
		}
	}
}
