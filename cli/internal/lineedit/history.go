package lineedit

import (
	"os"
	"slices"
	"strings"
)

const (
	maxHistory = 500
	// newlineSymbol stands for a line break in a recalled message, because term.Terminal edits a single line.
	newlineSymbol = "␤"
)

// A history implements term.History with a text file of one message per line, oldest first. It ignores file errors,
// because a chat is still useful without it.
type history struct {
	path     string
	messages []string
}

func (h *history) Len() int { return len(h.messages) }

func (h *history) At(age int) string { return h.messages[len(h.messages)-1-age] }

// Add does nothing, because a line may be only a part of a message.
func (h *history) Add(string) {}

func (h *history) load() {
	if b, err := os.ReadFile(h.path); err == nil {
		h.messages = strings.FieldsFunc(string(b), func(r rune) bool { return r == '\n' })
	}
}

// save adds a message, unless it starts with a space, as in a shell.
func (h *history) save(message string) {
	line := strings.ReplaceAll(strings.TrimSpace(message), "\n", newlineSymbol)
	if line == "" || message[0] == ' ' {
		return
	}
	h.load() // Another chat may have added messages.
	h.messages = slices.Compact(append(h.messages, line))
	h.messages = h.messages[max(0, len(h.messages)-maxHistory):]
	_ = os.WriteFile(h.path, []byte(strings.Join(h.messages, "\n")+"\n"), 0o600)
}
