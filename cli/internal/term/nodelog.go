package term

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
)

// An eventLog is a slog.Handler that prints one human-readable line per record. It is safe for concurrent use.
type eventLog struct {
	mu    *sync.Mutex
	w     io.Writer
	attrs string
	limit *logLimiter
}

// NewEventLog returns a slog.Handler that prints one human-readable line per record to w. It drops lines whose
// message repeats too often.
func NewEventLog(w io.Writer) eventLog {
	return eventLog{mu: &sync.Mutex{}, w: w, limit: &logLimiter{kinds: map[string]*logKind{}}}
}

// Enabled implements slog.Handler.
func (e eventLog) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelDebug }

// Handle implements slog.Handler.
func (e eventLog) Handle(_ context.Context, r slog.Record) error {
	var b strings.Builder
	b.WriteString(r.Time.Local().Format("2006-01-02 15:04:05  "))
	if r.Level >= slog.LevelWarn {
		b.WriteString(strings.ToLower(r.Level.String()) + ": ")
	}
	b.WriteString(Clean(r.Message) + e.attrs)
	r.Attrs(func(a slog.Attr) bool {
		b.WriteString(attr(a))
		return true
	})
	line, ok := e.limit.filter(r.Message, b.String())
	if !ok {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	_, err := fmt.Fprintln(e.w, line)
	return err
}

// WithAttrs implements slog.Handler.
func (e eventLog) WithAttrs(list []slog.Attr) slog.Handler {
	for _, a := range list {
		e.attrs += attr(a)
	}
	return e
}

// WithGroup implements slog.Handler. Group names are not printed.
func (e eventLog) WithGroup(string) slog.Handler { return e }

// attr formats an attribute. A slog.Handler must ignore an empty one.
func attr(a slog.Attr) string {
	if a.Equal(slog.Attr{}) {
		return ""
	}
	return "  " + Clean(a.Key) + " " + Clean(a.Value.Resolve().String())
}
