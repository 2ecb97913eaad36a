// Package rtt holds a gateway's round-trip times to providers. It measures those that are connected, and estimates the
// others with network coordinates that it computes from the samples of all gateways. It takes nothing from what a
// provider says.
//
// A Service is safe for concurrent use. It makes no call under its lock, so a caller may hold any other.
package rtt

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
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

// A Service holds one gateway's samples and coordinates.
type Service struct {
	env     *env.Env
	offered func() []record.NodeID

	// Anyone can call Hello, so its samples have a cache of their own and cannot evict those of providers.
	greeted, providers *lru.Cache[record.NodeID, time.Duration]
	coordinates        atomic.Pointer[latency.Map]

	mu         sync.Mutex
	refreshed  time.Time     // when the last refresh began
	refreshing chan struct{} // closed when the running refresh ends; nil if there is none
	// The byGateway map holds each gateway's last samples. Only the running refresh uses it.
	byGateway map[record.NodeID]latency.Samples
}

// New returns a service without samples. The function lists the providers that have an advert.
func New(e *env.Env, offered func() []record.NodeID) *Service {
	s := &Service{env: e, offered: offered}
	s.greeted, _ = lru.New[record.NodeID, time.Duration](maxGreeted) // New fails only if the size is not positive.
	s.providers, _ = lru.New[record.NodeID, time.Duration](maxSamples)
	s.coordinates.Store(&latency.Map{})
	return s
}

// Register registers the RPC with which gateways exchange samples.
func (s *Service) Register(m *wire.Mux) { wire.HandleStream(m, wire.RTTSamples, s.listSamples) }

// Greeted samples the round trip to a node that has called Hello, unless it is a gateway.
func (s *Service) Greeted(c wire.Caller) {
	if c.Roles&wire.Gateway != 0 {
		return
	}
	if d, ok := s.env.RTT(c.ID); ok {
		s.greeted.Add(c.ID, d)
	}
}

// sampleRTT returns the newest round trip that this gateway has measured to a provider, and remembers it.
func (s *Service) sampleRTT(id record.NodeID) (time.Duration, bool) {
	d, ok := s.env.RTT(id)
	if !ok {
		d, ok = s.greeted.Peek(id)
	}
	if !ok {
		return s.providers.Get(id)
	}
	s.greeted.Remove(id)
	s.providers.Add(id, d)
	return d, true
}

// To returns the round-trip time to a provider in milliseconds, rounded up, or -1 if it is unknown. For a provider
// that is not connected, it returns the last sample or else the estimate from the coordinates. It never blocks.
func (s *Service) To(id record.NodeID) record.Millis {
	d, ok := s.sampleRTT(id)
	if !ok && id != s.env.ID {
		s.refreshCoordinates(mapTTL)
		d, ok = s.coordinates.Load().Between(s.env.ID, id)
	}
	if !ok {
		return -1
	}
	return record.Millis((d + time.Millisecond - 1) / time.Millisecond)
}

// ownSamples returns this gateway's round trips to the other gateways and to the providers that have an advert.
func (s *Service) ownSamples() latency.Samples {
	samples := latency.Samples{}
	for _, id := range s.offered() {
		// Each advert renews the sample of a connected provider, so the endpoint need not be asked here.
		greeted, _ := s.greeted.Peek(id)
		last, _ := s.providers.Peek(id)
		if d := cmp.Or(greeted, last); d > 0 {
			samples[id] = d
		}
	}
	for _, id := range wire.IDs(s.env.Mesh().Gateways) {
		if d, ok := s.env.RTT(id); ok {
			samples[id] = d
		}
	}
	return samples
}

// listSamples sends this gateway's samples to another gateway.
func (s *Service) listSamples(
	_ context.Context, _ wire.Caller, _ wire.SamplesRequest, send func(wire.SamplesReply) error,
) error {
	var list []wire.Sample
	for id, d := range s.ownSamples() {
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
// that is closed when the refresh ends, or nil if none is running. No samples are fetched while the
// coordinates are unused.
func (s *Service) refreshCoordinates(maxAge time.Duration) <-chan struct{} {
	if !s.env.IsReady() {
		return nil // The gateway is replaying the ledger, or has no workers yet.
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refreshing == nil && time.Since(s.refreshed) > maxAge {
		s.refreshed, s.refreshing = time.Now(), make(chan struct{})
		s.env.Work.Go(func(ctx context.Context) {
			s.byGateway = s.Gather(ctx, s.byGateway)
			s.coordinates.Store(s.coordinates.Load().Update(s.byGateway))
			s.mu.Lock()
			defer s.mu.Unlock()
			close(s.refreshing)
			s.refreshing = nil
		})
	}
	return s.refreshing
}

// Gather returns the samples of every gateway. One that does not answer keeps its previous samples.
func (s *Service) Gather(
	ctx context.Context, previous map[record.NodeID]latency.Samples,
) map[record.NodeID]latency.Samples {
	ids := wire.IDs(s.env.Mesh().Gateways)
	fetched := make([]latency.Samples, len(ids))
	var wg sync.WaitGroup
	for i, id := range ids {
		fetched[i] = previous[id]
		if id != s.env.ID && !s.env.Peers.IsDown(id) {
			wg.Go(func() {
				if samples, err := s.fetchSamples(ctx, id); err == nil {
					fetched[i] = samples
				}
			})
		}
	}
	wg.Wait()
	all := map[record.NodeID]latency.Samples{s.env.ID: s.ownSamples()}
	for i, id := range ids {
		if id != s.env.ID && fetched[i] != nil {
			all[id] = fetched[i]
		}
	}
	return all
}

func (s *Service) fetchSamples(ctx context.Context, id record.NodeID) (latency.Samples, error) {
	ctx, cancel := context.WithTimeout(ctx, samplesTimeout)
	defer cancel()
	samples := latency.Samples{}
	for page, err := range wire.Stream(ctx, s.env.Open, id, wire.RTTSamples, wire.SamplesRequest{}) {
		if err != nil {
			return nil, err
		}
		for _, sample := range page.Samples {
			if len(samples) == maxSamples {
				return samples, nil
			}
			samples[sample.Node] = sample.RTT
		}
	}
	return samples, nil
}

// Coordinates returns the coordinates. It waits for a refresh only if they lack one of the providers.
func (s *Service) Coordinates(ctx context.Context, ids []record.NodeID) *latency.Map {
	m := s.coordinates.Load()
	if !slices.ContainsFunc(ids, func(id record.NodeID) bool { return !m.Knows(id) }) {
		s.refreshCoordinates(mapTTL)
	} else if done := s.refreshCoordinates(minMapAge); done != nil {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	return s.coordinates.Load()
}
