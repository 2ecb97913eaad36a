package batch

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestUnrunnableModelFailsOnlyItsOwnRequests(t *testing.T) {
	withFixture(t, func(q Request) error {
		if q.model() == "small" {
			return nil
		}
		time.Sleep(15 * time.Second)
		return fmt.Errorf("too large; %w", ErrUnrunnable)
	}, func(f *fixture) {
		alone := f.create(lines(20))
		mixed := f.create(lines(8) + `{"custom_id":"s","method":"POST","url":"/u","body":{"model":"small"}}`)
		time.Sleep(20 * time.Second)
		b := must(f.Batch(f.key.ID, alone.ID))
		if b.Status != Failed || b.Cost != 0 || !strings.Contains(fmt.Sprint(b.Problems), "m: too large") ||
			b.Problems[0].Line == 0 {
			t.Errorf("one model: %+v", b)
		}
		b = must(f.Batch(f.key.ID, mixed.ID))
		if b.Status != Completed || b.Completed != 1 || strings.Count(f.read(b.Errors), "m: too large") != 8 {
			t.Errorf("two models: %+v", b)
		}
	})
}

func TestRestartedBatchWaitsForTheNodeThatHasAnswered(t *testing.T) {
	var offline atomic.Bool
	withFixture(t, func(Request) error {
		if offline.Load() {
			return ErrUnrunnable
		}
		return nil
	}, func(f *fixture) {
		b := f.create(lines(8))
		time.Sleep(1500 * time.Millisecond)
		f.stop()
		offline.Store(true)
		f.start()
		time.Sleep(time.Minute)
		offline.Store(false)
		time.Sleep(time.Minute)
		if b = must(f.Batch(f.key.ID, b.ID)); b.Completed != 8 {
			t.Errorf("%+v", b)
		}
	})
}
