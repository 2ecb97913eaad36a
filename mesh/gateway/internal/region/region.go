// Package region tests providers' claims to be in a region, with the round trips that the gateways have measured.
//
// A Locator is safe for concurrent use. It calls neither Providers nor Samples under its lock, so the fleet may hold
// its own lock while it calls the Locator.
package region

import (
	"context"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/internal/attest"
	"idlemesh/mesh/internal/latency"
	"idlemesh/mesh/wire"
)

const (
	// locateTries is the number of attempts to locate a provider for which jobs wait. A gateway in its region may not
	// have measured it before.
	locateTries = 3
	// The delay between attempts doubles from minLocateDelay to maxLocateDelay, in milliseconds.
	minLocateDelay = 2_000
	maxLocateDelay = 30 * 60_000
)

// Providers is what the locator needs from the fleet.
type Providers interface {
	// LastTest returns the ledger's latest result for a claim.
	LastTest(id record.NodeID, device int, claim record.Claim) badge.Test
	// Reweigh makes the fleet call Track again for a provider.
	Reweigh(id record.NodeID, now record.Millis)
}

// Samples gathers the round trips that each gateway has measured.
type Samples interface {
	Gather(ctx context.Context, previous map[record.NodeID]latency.Samples) map[record.NodeID]latency.Samples
}

// Config configures a Locator. All fields are required.
type Config struct {
	Providers Providers
	Samples   Samples
	// Report queues a result for the ledger.
	Report func(context.Context, record.ClaimTest)
}

// A Locator judges the regions of one gateway's providers.
type Locator struct {
	env *env.Env
	cfg Config

	mu       sync.Mutex
	claims   map[record.NodeID]*claim
	locating bool          // regions are being judged
	locateAt record.Millis // earliest time at which they are judged again
}

// A claim is the region that a provider advertises, with the attempts to locate it there.
type claim struct {
	region   string
	attempts int
	retryAt  record.Millis // earliest time of the next attempt
}

// New returns a locator without providers.
func New(e *env.Env, c Config) *Locator {
	return &Locator{env: e, cfg: c, claims: map[record.NodeID]*claim{}}
}

// Track records the region that a provider advertises. It reports whether jobs should still wait for a verdict.
func (l *Locator) Track(id record.NodeID, region string) (pending bool) {
	l.mu.Lock()
	c := l.claims[id]
	if c == nil || c.region != region {
		c = &claim{region: region}
		l.claims[id] = c
	}
	attempts := c.attempts
	l.mu.Unlock()
	return attempts < locateTries && hasLandmark(l.env.Mesh(), region)
}

// Forget drops a provider whose advert has expired.
func (l *Locator) Forget(id record.NodeID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.claims, id)
}

// hasLandmark reports whether a gateway could support a claim to the region.
func hasLandmark(m record.Mesh, region string) bool {
	return region != "" && m.HasRegions() && slices.ContainsFunc(m.Gateways, func(g record.Member) bool {
		return attest.SameArea(m.Region(g.Key.ID()), region)
	})
}

// StartDue judges the regions that are due in the background, from one exchange of samples among the gateways.
func (l *Locator) StartDue(now record.Millis) {
	m := l.env.Mesh()
	if due := l.takeDue(m, now); len(due) > 0 {
		l.env.Work.Go(func(ctx context.Context) { l.locateAll(ctx, m, due) })
	}
}

// takeDue returns the regions to judge now. If there are any, it returns no more until locateAll has judged them.
func (l *Locator) takeDue(m record.Mesh, now record.Millis) map[record.NodeID]string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.locating || now < l.locateAt || !m.HasRegions() {
		return nil
	}
	due := map[record.NodeID]string{}
	for id, c := range l.claims {
		if now >= c.retryAt && hasLandmark(m, c.region) {
			due[id] = c.region
		}
	}
	l.locating = len(due) > 0
	return due
}

// locateAll tests the region that each node in due claims against the gateways' samples, and reports the results that
// the ledger lacks. It then sets the time of the next round.
func (l *Locator) locateAll(ctx context.Context, m record.Mesh, due map[record.NodeID]string) {
	samples := l.cfg.Samples.Gather(ctx, nil)
	var landmarks []attest.Landmark
	for _, id := range wire.IDs(m.Gateways) {
		landmarks = append(landmarks, attest.Landmark{ID: id, Region: m.Region(id), Samples: samples[id]})
	}
	for id, region := range due {
		if t, changed := l.locate(id, region, landmarks); changed {
			l.cfg.Report(ctx, t)
		}
	}
	now := l.env.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.locating = false
	// The samples grow with the mesh, so a larger mesh exchanges them less often.
	l.locateAt = now + record.Millis(len(l.claims))*10
}

// locate judges one region, and reports whether the ledger lacks the result.
func (l *Locator) locate(id record.NodeID, region string, landmarks []attest.Landmark) (record.ClaimTest, bool) {
	status, known := attest.Locate(id, region, landmarks)
	t := record.ClaimTest{Node: id, Claim: record.ClaimRegion, Status: status, Region: region}
	now := l.env.Now()
	last := l.cfg.Providers.LastTest(id, 0, record.ClaimRegion)
	changed := known && (t != last.ClaimTest || !last.Valid(now+env.Day))
	if l.countAttempt(id, region, now, changed) {
		l.cfg.Providers.Reweigh(id, now)
	}
	return t, changed
}

// countAttempt schedules the next attempt. It returns false if the provider no longer advertises the region.
func (l *Locator) countAttempt(id record.NodeID, region string, now record.Millis, changed bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.claims[id]
	if c == nil || c.region != region {
		return false
	}
	c.retryAt = now + min(record.Millis(minLocateDelay)<<min(c.attempts, 20), maxLocateDelay)
	c.attempts++
	if changed { // Jobs keep waiting until the result is in the ledger.
		c.attempts = min(c.attempts, locateTries-1)
	}
	return true
}
