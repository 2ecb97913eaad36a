package alert

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"idlemesh/ledger/record"
)

const (
	maxDelivered = 100  // delivered alerts kept for listing
	maxPending   = 5000 // undelivered alerts kept; the oldest are dropped first
)

// A Notice is an alert and the channels that it has not been delivered to yet.
type Notice struct {
	Alert
	Waits []string `json:"waits_for,omitempty"`
}

// A backoff delays retries on a failing channel. The delay equals the time that the channel has been failing, up to
// an hour.
type backoff struct{ since, until time.Time }

func newAlert(kind, subject string, at time.Time, text string) Alert {
	return Alert{ID: rand.Text(), Kind: kind, At: at.UTC(), Subject: subject, Text: text}
}

func (w *Watcher) raise(kind string, subject fmt.Stringer, at record.Millis, format string, args ...any) {
	if len(w.Config.Kinds) > 0 && !slices.Contains(w.Config.Kinds, kind) || at < w.State.Began {
		return
	}
	n := Notice{Alert: newAlert(kind, subject.String(), at.Time(), fmt.Sprintf(format, args...))}
	for _, c := range w.Config.channels() {
		n.Waits = append(n.Waits, c.name)
	}
	all := append(w.State.Notices, n)
	for len(all) > maxPending || len(all) > maxDelivered && len(all[0].Waits) == 0 {
		all = all[1:]
	}
	w.State.Notices = all
}

// Deliver sends the pending alerts in order. It runs the save callback first, and again after each successful
// delivery. A failing channel does not block the others.
func (w *Watcher) Deliver(ctx context.Context, now time.Time, save func() error) (failed error) {
	channels := w.Config.channels()
	for i := range w.State.Notices {
		n := &w.State.Notices[i]
		n.Waits = slices.DeleteFunc(n.Waits, func(name string) bool {
			return !slices.ContainsFunc(channels, func(c channel) bool { return c.name == name })
		})
	}
	if err := save(); err != nil {
		return err
	}
	for i := range w.State.Notices {
		n := &w.State.Notices[i]
		for _, c := range channels {
			at := slices.Index(n.Waits, c.name)
			if at < 0 || ctx.Err() != nil || now.Before(w.backoffs[c.name].until) {
				continue
			}
			if err := c.deliver(ctx, n.Alert); err != nil {
				w.backOff(c.name, now)
				failed = errors.Join(failed, fmt.Errorf("%s: %w", c.name, err))
				continue
			}
			delete(w.backoffs, c.name)
			n.Waits = slices.Delete(n.Waits, at, at+1)
			if err := save(); err != nil {
				return err
			}
		}
	}
	return failed
}

func (w *Watcher) backOff(channel string, now time.Time) {
	f, known := w.backoffs[channel]
	if !known {
		f.since = now
	}
	f.until = now.Add(min(now.Sub(f.since)+time.Second, time.Hour))
	if w.backoffs == nil {
		w.backoffs = map[string]backoff{}
	}
	w.backoffs[channel] = f
}
