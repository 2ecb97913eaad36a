package provider

import (
	"log/slog"
	"strings"
	"testing"
)

func TestLogSaysWhyATestHasUsedTheDevice(t *testing.T) {
	for _, c := range []struct {
		ofMemory bool
		cause    error
		want     string
	}{
		{false, errChallengeOver, `msg="a gateway's test of the device's speed has finished" result="see meshctl`},
		{true, errChallengeOver, `msg="a gateway's test of the device's memory has finished"`},
		{true, errTaskArrived, `memory has stopped early" why="a task needs the device"`},
	} {
		var text strings.Builder
		r := challengeRun{cause: func() error { return c.cause }}
		r.Spec.Keep = c.ofMemory
		r.logEnd(&device{log: slog.New(slog.NewTextHandler(&text, &slog.HandlerOptions{Level: slog.LevelDebug}))})
		if !strings.Contains(text.String(), c.want) {
			t.Errorf("logged %s, want %s", &text, c.want)
		}
	}
}
