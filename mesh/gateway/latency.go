package gateway

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/golang-lru/v2"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/latency"
	"idlemesh/mesh/wire"
)

const (
	maxSamples     = 1 << 16 // providers whose last round trip is remembered; the order book holds as many
	maxGreeted     = 1 << 13 // nodes that called Hello and have not advertised since
	samplesPerPage = 1024
	samplesTimeout = 2 * time.Second // time limit for fetching another gateway's samples
	mapTTL         = time.Minute     // age at which the coordinates are refreshed when they are next used
	minMapAge      = 5 * time.Second // age at which they are refreshed for a tenant if they lack a provider
)

// A latencyTable holds the round trips that this gateway has measured, and the network coordinates that it computes
// from those of all gateways. It takes nothing from what a provider says.
type latencyTable struct {
	// Anyone can call Hello, so its samples have a cache of their own and cannot evict those of providers.
	greeted, providers *lru.Cache[record.NodeID, time.Duration]
	coordinates        atomic.Pointer[latency.Map]

	mu         sync.Mutex
	refreshed  time.Time     // when the last refresh began
	refreshing chan struct{} // closed when the running refresh ends; nil if there is none
	// The byGateway map holds each gateway's last samples. Only the running refresh uses it.
	byGateway map[record.NodeID]latency.Samples
}

func newLatencyTable() *latencyTable {
	t := &latencyTable{}
	t.greeted, _ = lru.New[record.NodeID, time.Duration](maxGreeted) // New fails only if the size is not positive.
	t.providers, _ = lru.New[record.NodeID, time.Duration](maxSamples)
	t.coordinates.Store(&latency.Map{})
	return t
}

// Greeted samples the round trip to a node that has called Hello. A provider greets even the gateways to which it
// keeps no connection, and does so before they have its advert.
func (g *Gateway) Greeted(c wire.Caller) {
	if c.Roles&wire.Gateway != 0 {
		return
	}
	if d, ok := g.cfg.RTT(c.ID); ok {
		g.latency.greeted.Add(c.ID, d)
	}
}

// sampleRTT returns the newest round trip that this gateway has measured to a provider, and remembers it.
func (g *Gateway) sampleRTT(id record.NodeID) (time.Duration, bool) {
	t := g.latency
	d, ok := g.cfg.RTT(id)
	if !ok {
		d, ok = t.greeted.Peek(id)
	}
	if !ok {
		return t.providers.Get(id)
	}
	t.greeted.Remove(id)
	t.providers.Add(id, d)
	return d, true
}

// rtt returns the round-trip time to a provider in milliseconds, rounded up, or -1 if it is unknown. For a provider
// that is not connected, it returns the last sample or else the estimate from the coordinates. It never blocks.
func (g *Gateway) rtt(id record.NodeID) record.Millis {
	d, ok := g.sampleRTT(id)
	if !ok && id != g.log.self {
		g.refreshCoordinates(mapTTL)
		d, ok = g.latency.coordinates.Load().Between(g.log.self, id)
	}
	if !ok {
		return -1
	}
	return record.Millis((d + time.Millisecond - 1) / time.Millisecond)
}

// ownSamples returns this gateway's round trips to the other gateways and to the providers that have an advert.
func (g *Gateway) ownSamples() latency.Samples {
	g.market.mu.Lock()
	ids := slices.Collect(maps.Keys(g.market.offers))
	g.market.mu.Unlock()
	samples := latency.Samples{}
	for _, id := range ids {
		// Each advert renews the sample of a connected provider, so the endpoint need not be asked here.
		greeted, _ := g.latency.greeted.Peek(id)
		last, _ := g.latency.providers.Peek(id)
		if d := cmp.Or(greeted, last); d > 0 {
			samples[id] = d
		}
	}
	for _, id := range wire.IDs(g.mesh().Gateways) {
		if d, ok := g.cfg.RTT(id); ok {
			samples[id] = d
		}
	}
	return samples
}

// listSamples sends this gateway's samples to another gateway.
func (g *Gateway) listSamples(
	_ context.Context, _ wire.Caller, _ wire.SamplesRequest, send func(wire.SamplesReply) error,
) error {
	var list []wire.Sample
	for id, d := range g.ownSamples() {
		list = append(list, wire.Sample{Node: id, RTT: d})
	}
	for page := range slices.Chunk(list, samplesPerPage) {
		if err := send(wire.SamplesReply{Samples: page}); err != nil {
			return err
		}
	}
	return nil
}

// refreshCoordinates recomputes the coordinates in the background if they are older than maxAge. It returns a channel
// that is closed when the refresh ends, or nil if none is running. Gateways exchange samples only here, so they
// exchange none while the coordinates are unused.
func (g *Gateway) refreshCoordinates(maxAge time.Duration) <-chan struct{} {
	select {
	case <-g.ready:
	default:
		return nil // The gateway is replaying the ledger, or has no workers yet.
	}
	t := g.latency
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.refreshing == nil && time.Since(t.refreshed) > maxAge {
		t.refreshed, t.refreshing = time.Now(), make(chan struct{})
		g.work.Go(func(ctx context.Context) {
			t.byGateway = g.gatherSamples(ctx, t.byGateway)
			t.coordinates.Store(t.coordinates.Load().Update(t.byGateway))
			t.mu.Lock()
			defer t.mu.Unlock()
			close(t.refreshing)
			t.refreshing = nil
		})
	}
	return t.refreshing
}

// gatherSamples returns the samples of every gateway. One that does not answer keeps its previous samples.
func (g *Gateway) gatherSamples(
	ctx context.Context, previous map[record.NodeID]latency.Samples,
) map[record.NodeID]latency.Samples {
	ids := wire.IDs(g.mesh().Gateways)
	fetched := make([]latency.Samples, len(ids))
	var wg sync.WaitGroup
	for i, id := range ids {
		if fetched[i] = previous[id]; id != g.log.self && !g.peers.isDown(id) {
			wg.Go(func() {
				if samples, err := g.fetchSamples(ctx, id); err == nil {
					fetched[i] = samples
				}
			})
		}
	}
	wg.Wait()
	all := map[record.NodeID]latency.Samples{g.log.self: g.ownSamples()}
	for i, id := range ids {
		if id != g.log.self && fetched[i] != nil {
			all[id] = fetched[i]
		}
	}
	return all
}

func (g *Gateway) fetchSamples(ctx context.Context, id record.NodeID) (latency.Samples, error) {
	ctx, cancel := context.WithTimeout(ctx, samplesTimeout)
	defer cancel()
	samples := latency.Samples{}
	for page, err := range wire.Stream(ctx, g.cfg.Open, id, wire.RTTSamples, wire.SamplesRequest{}) {
		if err != nil {
			return nil, err
		}
		for _, s := range page.Samples {
			if len(samples) == maxSamples {
				return samples, nil
			}
			samples[s.Node] = s.RTT
		}
	}
	return samples, nil
}
