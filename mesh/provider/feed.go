package provider

import (
	"context"
	"errors"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/mesh/wire"
)

// A feed is what those who listen to a lease are told. Its lease's mu guards it.
type feed struct {
	subscribers map[chan *wire.LeaseEvent]bool
	last        *wire.LeaseEvent // newest progress
	spoke       time.Time        // when they had some last
	saved       *wire.LeaseEvent // tells of the newest snapshot; nil before the first
}

// say gives an event to every listener that keeps up; the outputs have it all anyway.
func (l *lease) say(e wire.LeaseEvent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.Channel == 0 {
		l.feed.last = &e
		now := time.Now()
		if now.Sub(l.feed.spoke) < progressInterval {
			return // listeners have it at the next beat, unless newer comes before
		}
		l.feed.spoke = now
	}
	for c := range l.feed.subscribers {
		select {
		case c <- &e:
		default:
		}
	}
}

func (l *lease) relay(ctx context.Context, events chan *wire.LeaseEvent, send func(wire.LeaseEvent) error) error {
	beat := time.NewTicker(beatEvery)
	defer beat.Stop()
	var sent, saved *wire.LeaseEvent // progress, and a snapshot
	for {
		var err error
		select {
		case e := <-events:
			switch {
			case e.Saved != nil:
				saved = e
			case e.Channel == 0:
				sent = e
			}
			err = send(*e)
		case <-beat.C:
			e := wire.LeaseEvent{Beat: true}
			l.mu.Lock()
			if l.feed.last != nil && l.feed.last != sent { // it came too soon after another
				e, sent = *l.feed.last, l.feed.last
			}
			e.Work, e.Paid, e.Spent = l.payment.work, l.payment.claims.Paid.N, l.payment.stand == account.Spent
			l.mu.Unlock()
			err = send(e)
			if s := l.unheard(saved); s != nil && err == nil {
				saved = s
				err = send(*s)
			}
		case <-ctx.Done():
			return ctx.Err()
		case <-l.finish:
			for len(events) > 0 && err == nil {
				err = send(*<-events)
			}
			if s := l.unheard(saved); s != nil && err == nil && l.result.err != nil {
				err = send(*s)
			}
			if err == nil && l.result.left {
				return l.leave(ctx, send)
			}
			if err == nil && l.result.err == nil {
				err = send(*l.result.end)
			}
			l.mu.Lock()
			l.result.told = l.result.told || err == nil
			l.mu.Unlock()
			return errors.Join(err, l.result.err)
		}
		if err != nil {
			return err
		}
	}
}

// leave tells a listener that the node closes, and waits for it to hang up: what is on
// its way when the socket closes is lost.
func (l *lease) leave(ctx context.Context, send func(wire.LeaseEvent) error) error {
	err := send(wire.LeaseEvent{Lost: l.result.err.Error()})
	if err == nil {
		<-ctx.Done()
	}
	return err
}

// awaitListeners returns once nobody listens any more, or after a second.
func (p *Provider) awaitListeners() {
	for range 50 {
		if !p.heard() {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// heard reports whether anybody listens to a lease.
func (p *Provider) heard() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.leases.all {
		l.mu.Lock()
		n := len(l.feed.subscribers)
		l.mu.Unlock()
		if n > 0 {
			return true
		}
	}
	return false
}
