package provider

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A provider's uplinks are the gateways that it stays connected to. Any other gateway can ask it, through an uplink, to
// dial back. That connection is closed once it is idle.

const (
	surveyEvery   = 30 * time.Minute // The interval is jittered by up to the same amount.
	surveyRetry   = time.Minute      // applies if no gateway replied
	surveyTimeout = 3 * time.Second
	// Gateways whose round-trip times are within rttTie count as equally near, and share their providers evenly.
	rttTie        = 10 * time.Millisecond
	uplinkBackoff = time.Minute      // time for which a failed uplink is replaced by the next nearest gateway
	dialBackIdle  = 30 * time.Second // time after which a connection to another gateway is closed
)

// uplinkState holds the choice of uplinks. The provider's mutex guards it.
type uplinkState struct {
	surveyed   []record.NodeID // the gateways at the time of the last survey, in the mesh's order
	nextSurvey time.Time
	// The ranking lists the gateways from nearest to farthest. It is nil if every gateway must be an uplink.
	ranking  []record.NodeID
	current  []record.NodeID
	accepted map[record.NodeID]bool      // uplinks that accepted their last advert
	refusals map[record.NodeID]error     // error of each gateway's last advert
	failed   map[record.NodeID]time.Time // time of each gateway's last failed advert
	used     map[record.NodeID]time.Time // time at which each gateway last needed its connection
}

func newUplinkState() uplinkState {
	return uplinkState{accepted: map[record.NodeID]bool{}, failed: map[record.NodeID]time.Time{},
		used: map[record.NodeID]time.Time{}, refusals: map[record.NodeID]error{}}
}

// Uplinks returns the gateways that the provider stays connected to, or nil if it connects to all of them.
func (p *Provider) Uplinks() []record.NodeID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.uplinks.list()
}

// list returns the uplinks, starting with those that work, because the first one forwards the provider's adverts.
func (u *uplinkState) list() (list []record.NodeID) {
	for _, accepted := range []bool{true, false} {
		for _, id := range u.current {
			if u.accepted[id] == accepted {
				list = append(list, id)
			}
		}
	}
	return list
}

// chooseUplinks returns the gateways to advertise to now.
func (p *Provider) chooseUplinks(ctx context.Context) []record.NodeID {
	all := wire.IDs(p.mesh().Gateways)
	p.mu.Lock()
	defer p.mu.Unlock()
	u := &p.uplinks
	if !slices.Equal(all, u.surveyed) || time.Now().After(u.nextSurvey) {
		p.mu.Unlock()
		ranking, next := p.survey(ctx, all)
		p.mu.Lock()
		u.surveyed, u.ranking, u.nextSurvey = all, ranking, time.Now().Add(next)
	}
	if u.current = nil; u.ranking == nil {
		return all
	}
	maps.DeleteFunc(u.failed, func(_ record.NodeID, at time.Time) bool { return time.Since(at) > uplinkBackoff })
	for _, failed := range []bool{false, true} {
		for _, id := range u.ranking {
			if !u.failed[id].IsZero() == failed && len(u.current) < wire.MaxUplinks {
				u.current = append(u.current, id)
			}
		}
	}
	maps.DeleteFunc(u.accepted, func(id record.NodeID, _ bool) bool { return !slices.Contains(u.current, id) })
	return u.current
}

// survey greets the gateways and ranks them by round-trip time. It also returns the time until the next survey. The
// ranking is nil below LevelFailover, where a gateway's release may know only its own providers.
func (p *Provider) survey(ctx context.Context, all []record.NodeID) (ranking []record.NodeID, next time.Duration) {
	next = surveyEvery + rand.N(surveyEvery)
	if len(all) <= wire.MaxUplinks || p.endpoint == nil {
		return nil, next
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	levels := make([]record.Level, len(all))
	var greetings sync.WaitGroup
	for i, id := range all {
		greetings.Go(func() {
			if rep, err := wire.Greet(ctx, p.cfg.Open, id); err == nil {
				levels[i] = rep.Level
			}
		})
	}
	greetings.Wait()
	rtts := map[record.NodeID]time.Duration{}
	for i, id := range all {
		if rtt, ok := p.endpoint.RTT(id); ok && levels[i] > 0 {
			rtts[id] = rtt
		}
	}
	if len(rtts) < wire.MaxUplinks {
		next = surveyRetry
	}
	if max(slices.Max(levels), p.mesh().FeatureLevel()) < record.LevelFailover {
		return nil, next
	}
	return rankGateways(p.cfg.Key.ID(), all, rtts), next
}

// rankGateways orders gateways by round-trip time, and puts those without one last. Rendezvous hashing breaks ties.
func rankGateways(self record.NodeID, all []record.NodeID, rtts map[record.NodeID]time.Duration) []record.NodeID {
	nearest := surveyTimeout
	for _, rtt := range rtts {
		nearest = min(nearest, rtt)
	}
	distance := func(id record.NodeID) time.Duration { return (cmp.Or(rtts[id], time.Hour) - nearest) / rttTie }
	return slices.SortedFunc(slices.Values(all), func(a, b record.NodeID) int {
		x, y := sha256.Sum256(append(self[:], a[:]...)), sha256.Sum256(append(self[:], b[:]...))
		return cmp.Or(cmp.Compare(distance(a), distance(b)), bytes.Compare(x[:], y[:]))
	})
}

// reportAdvertLocked records the outcome of an advert, and has a failed uplink replaced.
func (p *Provider) reportAdvertLocked(gateway record.NodeID, err error) {
	u := &p.uplinks
	if u.accepted[gateway], u.refusals[gateway] = err == nil, err; err == nil {
		delete(u.failed, gateway)
		wire.PickerOf(p.cfg.Open).Report(gateway, true) // The node's other requests then prefer the uplinks too.
	} else if u.ranking != nil && u.failed[gateway].IsZero() {
		u.failed[gateway] = time.Now()
		p.advertiseSoon()
	}
}

// markUsed keeps the connection to a gateway open for a while.
func (p *Provider) markUsed(gateway record.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.uplinks.used[gateway] = time.Now()
}

// closeIdleConnections disconnects from the gateways and keepers that are not uplinks and have nothing to do with this
// provider at present.
func (p *Provider) closeIdleConnections() {
	if p.cfg.SharedNode {
		return
	}
	m := p.mesh()
	p.mu.Lock()
	u := &p.uplinks
	busy := len(p.owner.held.bookings) > 0 // Leases and reservations are checked with the keepers.
	for _, l := range p.leases.all {
		if !l.ended() {
			busy = true
			for _, id := range l.job.Value.Gateways() {
				u.used[id] = time.Now()
			}
		}
	}
	maps.DeleteFunc(u.used, func(_ record.NodeID, at time.Time) bool { return time.Since(at) > dialBackIdle })
	idle := slices.DeleteFunc(wire.IDs(slices.Concat(m.Gateways, m.Keepers)), func(id record.NodeID) bool {
		_, keeper := m.Keeper(id)
		return u.current == nil || slices.Contains(u.current, id) || !u.used[id].IsZero() || keeper && busy
	})
	p.mu.Unlock()
	for _, id := range idle {
		p.endpoint.Disconnect(id)
	}
}
