package term

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestLogFloodIsBoundedAndHidesNothingElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		log := slog.New(NewEventLog(&out))
		for i := range 10_000 {
			log.With("peer", i).Warn(fmt.Sprintf("http: TLS handshake error from 127.0.0.1:%d: EOF", i))
		}
		log.Warn("the disk is full", "err", strings.Repeat("é", 1<<20))
		time.Sleep(logInterval)
		log.Warn("http: TLS handshake error from [::1]:1: EOF")
		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		if len(lines) != logBurst+2 {
			t.Fatalf("%d lines, want %d", len(lines), logBurst+2)
		}
		if other := lines[logBurst]; !strings.Contains(other, "disk is full") || len(other) > maxLogLine+len("…") {
			t.Errorf("the other line has %d bytes: %.80s", len(other), other)
		}
		if last := lines[logBurst+1]; !strings.HasSuffix(last, "(9500 similar lines were dropped)") {
			t.Errorf("the last line is %q", last)
		}
	})
}

func TestLogFloodOfDistinctMessagesIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		log := slog.New(NewEventLog(&out))
		for i := range 10_000 {
			log.Warn(strings.Map(func(digit rune) rune { return digit - '0' + 'a' }, fmt.Sprint(i)))
		}
		if n := strings.Count(out.String(), "\n"); n != maxLogKinds+logBurst {
			t.Errorf("%d lines, want %d", n, maxLogKinds+logBurst)
		}
	})
}
