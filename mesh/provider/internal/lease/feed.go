package lease

import (
	"context"
	"errors"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/backlog"
	"idlemesh/mesh/wire"
)

const (
	heartbeatInterval = 2 * time.Second
	progressInterval  = 50 * time.Millisecond // minimum time between progress events
	maxQueued         = 256                   // capacity of one listener's event queue
)

// A feed delivers a lease's events to its listeners. The lease's mutex guards it.
type feed struct {
	subscribers map[chan *wire.LeaseEvent]bool
	last        *wire.LeaseEvent // latest progress event
	lastSent    time.Time        // when progress was last sent to listeners
	saved       *wire.LeaseEvent // event for the latest snapshot; nil before the first
	activity    *wire.Activity   // replaced, and never changed
	stdout      backlog.Log      // for listeners that are late or slow; emptied when the lease ends
	relayed     backlog.Cursor   // the stdout that went with earlier signed leases
	metrics     []*series        // in the order of their first reports
}

// Listen sends the run's events and then the receipt of one of its signed leases. The run continues if the listener
// goes away.
func (l *Lease) Listen(ctx context.Context, signed record.Ref, send func(wire.LeaseEvent) error) error {
	events := make(chan *wire.LeaseEvent, maxQueued)
	l.mu.Lock()
	if l.result.end == nil && l.result.err == nil {
		l.feed.subscribers[events] = true
	}
	if l.feed.last != nil { // A late listener first gets the latest progress.
		events <- l.feed.last
	}
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		delete(l.feed.subscribers, events)
		l.mu.Unlock()
	}()
	return l.relay(ctx, signed, events, send)
}

// HasListeners reports whether any gateway listens to the lease.
func (l *Lease) HasListeners() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.feed.subscribers) > 0
}

// ReportActivity sets what the next heartbeats say about the run. They keep the highest Sharing so far.
func (l *Lease) ReportActivity(a wire.Activity) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if was := l.feed.activity; was != nil {
		a.Sharing = max(a.Sharing, was.Sharing)
	}
	l.feed.activity = &a
}

// CountWritten adds bytes of outputs or snapshots to the progress that the heartbeats report.
func (l *Lease) CountWritten(bytes int) { l.written.Add(uint64(bytes)) }

// PublishSnapshot announces a snapshot to the listeners. A slow listener gets it with the next heartbeat.
func (l *Lease) PublishSnapshot(e *wire.LeaseEvent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.feed.saved = e
	for c := range l.feed.subscribers {
		select {
		case c <- e:
		default:
		}
	}
}

// newerSnapshot returns the latest snapshot event, or nil if the listener has already received that event.
func (l *Lease) newerSnapshot(of *wire.LeaseEvent) *wire.LeaseEvent {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.feed.saved == of {
		return nil
	}
	return l.feed.saved
}

// Publish sends an event to every listener, skipping listeners whose queue is full. A skipped listener
// loses only the live view, because the task's output is also stored.
func (l *Lease) Publish(e wire.LeaseEvent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.Channel == wire.Stdout {
		l.feed.stdout.Append(e.Offset, e.Data)
	}
	if e.Channel == 0 {
		l.feed.last = &e
		now := time.Now()
		if now.Sub(l.feed.lastSent) < progressInterval {
			return // The latest progress follows with the next heartbeat, or before the receipt.
		}
		l.feed.lastSent = now
	}
	for c := range l.feed.subscribers {
		select {
		case c <- &e:
		default:
		}
	}
}

// newerProgress returns the latest progress event, or nil if the listener has already received that event.
func (l *Lease) newerProgress(sent *wire.LeaseEvent) *wire.LeaseEvent {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.feed.last == sent {
		return nil
	}
	return l.feed.last
}

// relay sends a listener the lease's events and heartbeats, and ends with the receipt of the given signed lease. It
// fills gaps in the standard output from the backlog.
func (l *Lease) relay(
	ctx context.Context, signed record.Ref, events chan *wire.LeaseEvent, send func(wire.LeaseEvent) error,
) error {
	beat := time.NewTicker(heartbeatInterval)
	defer beat.Stop()
	var sent, saved *wire.LeaseEvent // last progress event and last snapshot event sent to this listener
	l.mu.Lock()
	printed := l.feed.relayed
	l.mu.Unlock()
	catchUp := func(until uint64) error {
		l.mu.Lock()
		stdout := l.feed.stdout
		l.mu.Unlock()
		return printed.CatchUp(stdout, until, func(offset uint64, data []byte) error {
			return send(wire.LeaseEvent{Channel: wire.Stdout, Offset: offset, Data: data})
		})
	}
	forward := func(e *wire.LeaseEvent) error {
		switch {
		case e.Channel == wire.Stdout:
			if err := catchUp(e.Offset); err != nil || !printed.Advance(e.Offset, e.Data) {
				return err
			}
		case e.Saved != nil:
			saved = e
		case e.Channel == 0:
			sent = e
		}
		return send(*e)
	}
	for {
		receipt, changed, err := l.receiptOf(signed)
		if err != nil {
			return err
		}
		if receipt != nil {
			for n := len(events); n > 0; n-- {
				if err := forward(<-events); err != nil {
					return err
				}
			}
			l.mu.Lock()
			l.feed.relayed = printed
			l.mu.Unlock()
			return send(*receipt)
		}
		select {
		case <-changed:
		case e := <-events:
			err = forward(e)
		case <-beat.C:
			e := wire.LeaseEvent{Beat: true}
			if p := l.newerProgress(sent); p != nil {
				e, sent = *p, p
			}
			l.mu.Lock()
			e.Work, e.Paid, e.Spent = l.payment.Work, l.payment.Claims.Paid.N, l.payment.Action == account.Spent
			if a := l.feed.activity; a != nil {
				e.Activity = new(*a)
				e.Activity.Ticks += l.written.Load()
			}
			l.mu.Unlock()
			err = send(e)
			if s := l.newerSnapshot(saved); s != nil && err == nil {
				err = forward(s)
			}
			if err == nil && len(events) == 0 {
				err = catchUp(backlog.Max)
			}
		case <-ctx.Done():
			return ctx.Err()
		case <-l.finish:
			if receipt, _, _ := l.receiptOf(signed); receipt != nil { // The run has ended without a renewal.
				return send(*receipt)
			}
			for len(events) > 0 && err == nil {
				err = forward(<-events)
			}
			if p := l.newerProgress(sent); p != nil && err == nil {
				err = send(*p)
			}
			unfinished := l.result.err != nil || l.result.end.Receipt.Value.End != record.Exited
			if s := l.newerSnapshot(saved); s != nil && err == nil && unfinished {
				err = send(*s)
			}
			if err == nil && l.result.interrupted {
				return l.sendLost(ctx, send)
			}
			if err == nil && l.result.err == nil {
				err = send(*l.result.end)
			}
			l.mu.Lock()
			l.result.delivered = l.result.delivered || err == nil
			l.mu.Unlock()
			return errors.Join(err, l.result.err)
		}
		if err != nil {
			return err
		}
	}
}

// sendLost tells a listener that the run was lost, and waits for the listener to disconnect. Without the wait, a node
// that is shutting down could close its socket before the message is delivered.
func (l *Lease) sendLost(ctx context.Context, send func(wire.LeaseEvent) error) error {
	err := send(wire.LeaseEvent{Lost: l.result.err.Error()})
	if err == nil {
		<-ctx.Done()
	}
	return err
}
