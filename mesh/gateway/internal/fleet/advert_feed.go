package fleet

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

// A provider advertises only to its uplinks. The first of them forwards the advert to the remaining gateways, so that
// every order book holds every provider. See proxy.go for how a gateway then reaches one.

const (
	forwardEvery  = 100 * time.Millisecond // Changed adverts are batched for this long.
	feedHeartbeat = 2 * time.Second        // Renewals wait for the next heartbeat, which saves most of the packets.
	feedTimeout   = 10 * time.Second
	feedRetry     = time.Second
	maxBatch      = 64 // adverts per message
)

// A feedBook is what the feeds need from the order book.
type feedBook interface {
	forwardedTo(gateway record.NodeID, now record.Millis) []wire.FeatureAdvert
	acceptForwarded(wire.FeatureAdvert) error
}

// advertFeeds exchanges adverts with the other gateways, and holds those that each subscriber has yet to receive.
type advertFeeds struct {
	env  *env.Env
	book feedBook

	mu  sync.Mutex
	all map[record.NodeID]*advertFeed
}

// An advertFeed keeps only the newest advert of each provider, so a slow subscriber costs bounded memory.
type advertFeed struct {
	pending map[record.NodeID]wire.FeatureAdvert
	added   chan struct{}
}

// subscribe replaces a gateway's feed with an empty one.
func (t *advertFeeds) subscribe(gateway record.NodeID) (_ *advertFeed, cancel func()) {
	feed := &advertFeed{pending: map[record.NodeID]wire.FeatureAdvert{}, added: make(chan struct{}, 1)}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.all[gateway] = feed
	return feed, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.all[gateway] == feed {
			delete(t.all, gateway)
		}
	}
}

// publish queues an advert for the subscribers that are not among the provider's uplinks. Only an urgent advert is
// sent before the next heartbeat.
func (t *advertFeeds) publish(a wire.FeatureAdvert, urgent bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for gateway, feed := range t.all {
		if slices.Contains(a.Uplinks, gateway) {
			continue
		}
		feed.pending[a.Advert.By()] = a
		if urgent {
			select {
			case feed.added <- struct{}{}:
			default:
			}
		}
	}
}

// renews reports whether an offer only extends the previous one, which stays valid until after the next heartbeat.
func (o offer) renews(previous offer, now record.Millis) bool {
	same := func(a, b record.Advert) bool {
		return a.Free == b.Free && a.Ask == b.Ask && a.Device == b.Device && isOpen(a, now) == isOpen(b, now)
	}
	return previous.Expires > now+record.Span(2*feedHeartbeat) && slices.Equal(o.uplinks, previous.uplinks) &&
		same(o.Advert, previous.Advert) && slices.EqualFunc(o.more, previous.more, same)
}

func (t *advertFeeds) take(feed *advertFeed) []wire.FeatureAdvert {
	t.mu.Lock()
	defer t.mu.Unlock()
	defer clear(feed.pending)
	return slices.Collect(maps.Values(feed.pending))
}

// serveAdverts sends another gateway the adverts that this gateway forwards: first the current ones, then new ones.
func (t *advertFeeds) serveAdverts(
	ctx context.Context, c wire.Caller, _ wire.AdvertsRequest, send func(wire.AdvertBatch) error,
) error {
	feed, cancel := t.subscribe(c.ID)
	defer cancel()
	for list := t.book.forwardedTo(c.ID, t.env.Now()); t.env.IsMember(c.ID); list = t.take(feed) {
		for first := true; first || len(list) > 0; first = false {
			n := min(len(list), maxBatch)
			if err := send(wire.AdvertBatch{Adverts: list[:n]}); err != nil {
				return err
			}
			list = list[n:]
		}
		if !delay.Sleep(ctx, forwardEvery) {
			break
		}
		select {
		case <-feed.added:
		case <-time.After(feedHeartbeat):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// FollowAdverts adds the adverts that another gateway forwards to the order book, until ctx is cancelled.
func (f *Service) FollowAdverts(ctx context.Context, from record.NodeID) {
	for on := true; on; on = delay.Sleep(ctx, feedRetry) {
		if len(f.env.Mesh().Gateways) > wire.MaxUplinks && f.env.IsMember(from) {
			f.env.Log.Debug("advert feed ended", "gateway", from.Short(), "err", f.feeds.readAdverts(ctx, from))
		}
	}
}

// readAdverts adds the adverts that another gateway forwards to the order book, until the stream ends or has been
// silent for feedTimeout.
func (t *advertFeeds) readAdverts(ctx context.Context, from record.NodeID) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(feedTimeout, func() { cancel(errors.New("the gateway is silent")) })
	defer watchdog.Stop()
	for batch, err := range wire.Stream(ctx, t.env.Open, from, wire.Adverts, wire.AdvertsRequest{}) {
		if err != nil {
			return err
		}
		for _, a := range batch.Adverts {
			_ = t.book.acceptForwarded(a) // The order book may already hold a newer one.
		}
		watchdog.Reset(feedTimeout)
	}
	return nil
}
