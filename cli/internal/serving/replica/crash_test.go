package replica

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// poison makes the fixture's modules crash when a request with the text "poison" is about to write the given token. As
// on a mesh, the call fails first, and the job's last event follows later.
func (w *fixture) poison(token int32) *atomic.Int32 {
	crashes := new(atomic.Int32)
	w.launch = func(ctx context.Context, e *catalogue.Entry, avoid []record.NodeID) (Job, error) {
		job, err := w.start(ctx, e, avoid)
		dead, die := context.WithCancel(ctx)
		call, poisoned := job.Call, uint64(0)
		job.Wait = func(ctx context.Context) error {
			defer context.AfterFunc(ctx, die)()
			<-dead.Done()
			time.Sleep(300 * time.Millisecond)
			return ErrCrashed
		}
		job.Call = func(ctx context.Context, b []byte) ([]byte, error) {
			c, _ := protocol.Decode[protocol.Call](b)
			for _, s := range c.Start {
				if r, _ := protocol.Decode[protocol.Request](s.Request); r.Text == "poison" {
					poisoned = s.ID
				}
			}
			b, err := call(ctx, b)
			if reply, _ := protocol.Decode[protocol.Reply](b); dead.Err() == nil &&
				slices.ContainsFunc(
					reply.Events,
					func(ev protocol.Event) bool { return ev.ID == poisoned && ev.Token == token },
				) {
				crashes.Add(1)
				die()
			}
			if dead.Err() != nil {
				return nil, wire.Refuse(wire.Unavailable, "the service has ended")
			}
			return b, err
		}
		return job, err
	}
	return crashes
}

func TestCrashFailsOnlyItsRequest(t *testing.T) {
	// A crash at the start shows its culprit. A later one does not, so the suspects run alone once more.
	for token, wantCrashes := range map[int32]int32{0: 1, 20: 2} {
		withFixture(t, 3, Config{Max: 2}, func(t *testing.T, w *fixture) {
			crashes := w.poison(token)
			for range 7 {
				w.ask("m", "innocent", 500)
			}
			time.Sleep(time.Second)
			o, err := w.Submit("m", "guilty", []protocol.Request{{Text: "poison", MaxTokens: 99}}, free)
			for err == nil {
				_, err = o.Next(t.Context(), nil)
			}
			w.answers.Wait()
			if !errors.Is(err, ErrCrashed) || crashes.Load() != wantCrashes {
				t.Errorf("token %d: %v after %d crashes, want %d", token, err, crashes.Load(), wantCrashes)
			}
		})
	}
}

func TestBackgroundRequestsYieldTheirSlots(t *testing.T) {
	withFixture(t, 1, Config{Min: 1, Queue: 1}, func(t *testing.T, w *fixture) {
		time.Sleep(time.Second)
		o, _ := w.SubmitAs(
			Caller{Charge: free, Background: true},
			"m",
			slices.Repeat([]protocol.Request{{MaxTokens: 200}}, 9),
		)
		time.Sleep(time.Second)
		var pauses []<-chan time.Duration
		for range 4 {
			pauses = append(pauses, w.ask("m", "", 50))
		}
		for _, pause := range pauses {
			if d := <-pause; d > 2*step {
				t.Errorf("a request waited %v", d)
			}
		}
		time.Sleep(time.Minute)
		if events, err := o.Next(t.Context(), nil); len(events) != 9*201 {
			t.Errorf("the background requests have %d events: %v", len(events), err)
		}
	})
}

func TestBackgroundQueueIsBoundedForEachOwner(t *testing.T) {
	withFixture(t, 0, Config{Queue: 1}, func(t *testing.T, w *fixture) {
		submit := func(owner string, background bool) error {
			_, err := w.SubmitAs(Caller{owner, free, background}, "m", make([]protocol.Request, 1))
			return err
		}
		for i := range 9 { // Two replicas have eight slots.
			if err := submit("a", true); errors.Is(err, ErrFull) != (i == 8) {
				t.Errorf("request %d: %v", i, err)
			}
		}
		if err := errors.Join(submit("a", false), submit("b", true)); err != nil {
			t.Errorf("another queue: %v", err)
		}
	})
}

func TestRequestIsNotBlamedForAFailedStart(t *testing.T) {
	for _, cause := range []error{ErrCrashed, errLost} {
		withFixture(t, 1, Config{}, func(t *testing.T, w *fixture) {
			w.launch = func(context.Context, *catalogue.Entry, []record.NodeID) (Job, error) { return Job{}, cause }
			o, err := w.Submit("m", "", make([]protocol.Request, 1), free)
			if err == nil {
				_, err = o.Next(t.Context(), nil)
			}
			if err == nil || errors.Is(err, ErrCrashed) || errors.Is(err, ErrNoNode) != (cause == errLost) {
				t.Errorf("%v: the request failed with %v", cause, err)
			}
		})
	}
}
