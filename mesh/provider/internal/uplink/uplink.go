// Package uplink chooses the gateways that a provider stays connected to, which are its uplinks.
//
// Any other gateway can ask the provider, through an uplink, to dial back. That connection is closed once it is idle.
// A Set is safe for concurrent use, and makes no network call under its lock.
package uplink

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

const (
	surveyEvery   = 30 * time.Minute // The interval is jittered by up to the same amount.
	surveyRetry   = time.Minute      // applies if no gateway replied
	surveyTimeout = 3 * time.Second
	// Gateways whose round-trip times are within rttTie count as equally near, and share their providers evenly.
	rttTie        = 10 * time.Millisecond
	uplinkBackoff = time.Minute      // time for which a failed uplink is replaced by the next nearest gateway
	dialBackIdle  = 30 * time.Second // time after which a connection to another gateway is closed
)

// A Set holds one provider's choice of uplinks.
type Set struct {
	self     record.NodeID
	open     wire.Opener
	endpoint *transport.Endpoint // nil unless the provider can be dialled back

	// Only Choose uses these fields.
	surveyed   []record.NodeID // the gateways at the time of the last survey, in the mesh's order
	nextSurvey time.Time

	mu sync.Mutex
	// The ranking lists the gateways from nearest to farthest. It is nil if every gateway must be an uplink.
	ranking  []record.NodeID
	current  []record.NodeID
	accepted map[record.NodeID]bool      // uplinks that accepted their last advert
	refusals map[record.NodeID]error     // error of each gateway's last advert
	failed   map[record.NodeID]time.Time // time of each gateway's last failed advert
	used     map[record.NodeID]time.Time // time at which each gateway last needed its connection
}

// New returns a set without uplinks.
func New(self record.NodeID, open wire.Opener) *Set {
	return &Set{
		self: self, open: open, accepted: map[record.NodeID]bool{}, refusals: map[record.NodeID]error{},
		failed: map[record.NodeID]time.Time{}, used: map[record.NodeID]time.Time{},
	}
}

// UseEndpoint lets the set measure and close connections. It must precede any other call. Without it, every gateway is
// an uplink.
func (u *Set) UseEndpoint(e *transport.Endpoint) { u.endpoint = e }

// List returns the uplinks, or nil if the provider connects to all gateways. Those that work come first, because the
// first one forwards the provider's adverts.
func (u *Set) List() (list []record.NodeID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, accepted := range []bool{true, false} {
		for _, id := range u.current {
			if u.accepted[id] == accepted {
				list = append(list, id)
			}
		}
	}
	return list
}

// Choose returns the gateways to advertise to now. Only one goroutine may call it.
func (u *Set) Choose(ctx context.Context, m record.Mesh) []record.NodeID {
	all := wire.IDs(m.Gateways)
	if !slices.Equal(all, u.surveyed) || time.Now().After(u.nextSurvey) {
		ranking, next := u.survey(ctx, all)
		u.surveyed, u.nextSurvey = all, time.Now().Add(next)
		u.mu.Lock()
		u.ranking = ranking
		u.mu.Unlock()
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.current = nil
	if u.ranking == nil {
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
// ranking is nil if the provider can connect to all of them.
func (u *Set) survey(ctx context.Context, all []record.NodeID) (ranking []record.NodeID, next time.Duration) {
	next = surveyEvery + rand.N(surveyEvery)
	if len(all) <= wire.MaxUplinks || u.endpoint == nil {
		return nil, next
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	answered := make([]bool, len(all))
	var greetings sync.WaitGroup
	for i, id := range all {
		greetings.Go(func() {
			_, err := wire.Greet(ctx, u.open, id)
			answered[i] = err == nil
		})
	}
	greetings.Wait()
	rtts := map[record.NodeID]time.Duration{}
	for i, id := range all {
		if rtt, ok := u.endpoint.RTT(id); ok && answered[i] {
			rtts[id] = rtt
		}
	}
	if len(rtts) < wire.MaxUplinks {
		next = surveyRetry
	}
	return rankGateways(u.self, all, rtts), next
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

// Report records the outcome of an advert. It reports whether an uplink has just failed, and so should be replaced.
func (u *Set) Report(gateway record.NodeID, err error) (replace bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.accepted[gateway] = err == nil
	u.refusals[gateway] = err
	if err == nil {
		delete(u.failed, gateway)
		wire.PickerOf(u.open).Report(gateway, true) // The node's other requests then prefer the uplinks too.
		return false
	}
	replace = u.ranking != nil && u.failed[gateway].IsZero()
	if replace {
		u.failed[gateway] = time.Now()
	}
	return replace
}

// MarkUsed keeps the connections to some gateways open for a while.
func (u *Set) MarkUsed(gateways ...record.NodeID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, id := range gateways {
		u.used[id] = time.Now()
	}
}

// DialBack opens a connection to a gateway that has asked for one through an uplink.
func (u *Set) DialBack(ctx context.Context, gateway record.NodeID, proto string) error {
	if proto != transport.Control && proto != transport.Blob {
		return wire.Refuse(wire.Invalid, "dial back: unsupported protocol")
	}
	u.MarkUsed(gateway)
	if err := u.endpoint.DialBack(ctx, gateway, proto); err != nil {
		return wire.Refuse(wire.Unavailable, "dial back: "+err.Error())
	}
	return nil
}

// CloseIdle disconnects from the members that are not uplinks and have not been used lately.
func (u *Set) CloseIdle(m record.Mesh, spareKeepers bool) {
	for _, id := range u.idle(m, spareKeepers) {
		u.endpoint.Disconnect(id)
	}
}

func (u *Set) idle(m record.Mesh, spareKeepers bool) []record.NodeID {
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.used, func(_ record.NodeID, at time.Time) bool { return time.Since(at) > dialBackIdle })
	return slices.DeleteFunc(wire.IDs(slices.Concat(m.Gateways, m.Keepers)), func(id record.NodeID) bool {
		_, keeper := m.Keeper(id)
		return u.current == nil || slices.Contains(u.current, id) || !u.used[id].IsZero() || keeper && spareKeepers
	})
}

// Problems describes the uplinks that have refused their last advert.
func (u *Set) Problems(m record.Mesh) (all []wire.Problem) {
	gateways := wire.IDs(m.Gateways)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.current != nil {
		gateways = u.current
	}
	for _, id := range gateways {
		if err := u.refusals[id]; wire.IsDuplicateKey(err) {
			all = append(all, wire.Problem{Kind: wire.ProblemDuplicateKey,
				Detail: fmt.Sprintf("gateway %s: %v; stop one of the two, or give this machine a home of its own",
					id.Short(), err)})
		} else if err != nil {
			all = append(all, wire.Problem{Kind: wire.ProblemUnreachable,
				Detail: fmt.Sprintf("cannot advertise to gateway %s: %v; see meshctl doctor", id.Short(), err)})
		}
	}
	for i := range all {
		all[i].Blocking = len(all) == len(gateways)
	}
	return all
}
