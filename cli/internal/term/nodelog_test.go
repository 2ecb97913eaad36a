package term

import (
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestLogLinesHaveTheDate(t *testing.T) {
	var b strings.Builder
	err := NewEventLog(&b).Handle(t.Context(),
		slog.NewRecord(time.Date(2026, 3, 4, 5, 6, 7, 0, time.Local), slog.LevelWarn, "hot", 0))
	if want := "2026-03-04 05:06:07  warn: hot\n"; err != nil || b.String() != want {
		t.Errorf("logged %q, %v; want %q", b.String(), err, want)
	}
}
