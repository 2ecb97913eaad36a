package presence

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/provider/policy"
)

func TestUnreadableSignalIsLoggedOncePerOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		var next Reading
		m := New(slog.New(slog.NewTextHandler(&log, nil)))
		m.probes[policy.Input].read = func() Reading { return next }
		m.probes[policy.Battery].read = func() Reading { panic("a signal that is not wanted was read") }
		broken, typing := Reading{Present: true, Err: errors.New("no display")}, Reading{Present: true}
		for i, r := range []Reading{broken, broken, typing, typing, broken} {
			next = r
			if got := m.Present(policy.Input); (got == policy.Input) != (r.Err == nil) {
				t.Errorf("poll %d: present is {%v} for %+v", i, got, r)
			}
			time.Sleep(time.Second)
		}
		if text := log.String(); strings.Count(text, "no display") != 2 || strings.Count(text, "watching") != 1 {
			t.Errorf("want two warnings and one recovery, got:\n%s", text)
		}
	})
}

func TestHungProbeIsReportedAndNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, answers, calls := New(slog.New(slog.DiscardHandler)), make(chan Reading), make(chan bool, 10)
		m.probes[policy.Input].read = func() Reading { calls <- true; return <-answers }
		for range 3 {
			if r := m.Read(policy.Input); r.Err == nil {
				t.Errorf("a hung probe gives %+v", r)
			}
			time.Sleep(time.Second)
		}
		answers <- Reading{Present: true}
		synctest.Wait()
		for range 2 { // The second call reuses the first one's reading.
			if r := m.Read(policy.Input); !r.Present || len(calls) != 1 {
				t.Errorf("got %+v after %d calls, want the late answer of one call", r, len(calls))
			}
		}
	})
}
