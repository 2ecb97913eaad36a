package gateway

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/attest"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A gateway tests providers' claims (see challenge.go, identity.go and region.go) and writes the results to the ledger.
// Every gateway's order book takes them from there, through package badge.

const (
	regradeEvery = 60_000 // ms for which a provider's badge is cached between entries that concern it
	// A gateway writes reportBurst entries with test results at once, and then stays within the ledger's limit.
	reportBurst = 128
	reportEvery = 25 * time.Second
)

// A subject is what this gateway remembers about testing one provider. The exchange's lock guards it.
type subject struct {
	joined  record.Millis
	badge   record.Badge
	graded  record.Millis // when badge was computed
	devices [record.MaxDevices]*trial

	identified record.Millis // when the provider was last asked for its UUIDs
	locateAt   record.Millis // earliest time of the next attempt to locate it
	region     string        // the region that is being located
	locates    int           // attempts to locate it
}

func (o offer) adverts() []record.Advert { return append([]record.Advert{o.Advert}, o.more...) }

// weighLocked passes the evidence about a provider's devices to the order book.
func (g *Gateway) weighLocked(id record.NodeID, now record.Millis) {
	x := g.market
	o, offered := x.offers[id]
	if !offered || g.level() < record.LevelTrust {
		return
	}
	s := x.subjects[id]
	if s == nil {
		s = &subject{joined: now}
		x.subjects[id] = s
	}
	if s.region != o.Region {
		s.region, s.locates, s.locateAt = o.Region, 0, 0
	}
	if now-s.graded >= regradeEvery {
		s.badge, s.graded = x.badges.Badge(id, now), now
	}
	locating := s.locates < locateTries && hasLandmark(g.mesh(), o.Region)
	for i, a := range o.adverts() {
		e := attest.Weigh(x.badges, attest.Subject{Node: id, Index: i, Advert: a, Locating: locating,
			Answers: o.features&record.FeatureChallenges != 0}, now, x.book.Params().Badges)
		e.Badge = s.badge
		x.book.SetEvidence(id, i, e)
	}
}

// applyEvidence updates badges and claims with a ledger entry.
func (g *Gateway) applyEvidence(e entry) {
	summary, x := record.Summarize(e.by, e.Entry), g.market
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, id := range x.badges.Add(e.index, e.time, summary) {
		if s := x.subjects[id]; s != nil {
			s.graded = 0
			g.weighLocked(id, g.now())
			x.wake()
		}
	}
}

// discount removes a device's refuted claims from its listed offer.
func discount(o wire.Offer, e market.Evidence) wire.Offer {
	if e.Memory == market.Disproved {
		o.Device.VRAM = e.ProvenMemory
	}
	if e.Region == market.Disproved {
		o.Region = ""
	}
	switch {
	case e.Duplicate:
		o.Open, o.State, o.Why = false, stateRefuted, "another key sells the same device"
	case e.Excluded():
		o.Open, o.State, o.Why = false, stateRefuted, "its speed was refuted"
	}
	return o
}

// stateRefuted is the wire.Offer.State of a device that can win no job.
const stateRefuted = "refuted"

// testClaims starts the tests that are due.
func (g *Gateway) testClaims(context.Context) {
	if g.level() < record.LevelTrust || !g.isMember(g.log.self) {
		return
	}
	waiting, now, x := g.termsThatNeedTests(), g.now(), g.market
	x.mu.Lock()
	defer x.mu.Unlock()
	challenges := x.book.Params().Badges.TestClaims
	for _, terms := range waiting {
		for _, c := range x.book.Untested(now, terms) {
			g.challengeForJobLocked(c, terms.Needs, now)
		}
	}
	for id, s := range x.subjects {
		o := x.offers[id]
		if o.Expires <= now || o.Device.Simulated || o.features&record.FeatureChallenges == 0 || !g.isUplink(o) {
			continue
		}
		g.identifyIfDueLocked(id, s, now)
		for i := 0; challenges && i <= len(o.more); i++ {
			g.challengeIfDueLocked(x.book.DeviceCandidate(now, id, i), s, now)
		}
	}
	g.locateIfDueLocked(now)
}

// isUplink reports whether a provider stays connected to this gateway.
func (g *Gateway) isUplink(o offer) bool {
	return len(o.uplinks) == 0 || slices.Contains(o.uplinks, g.log.self)
}

// termsThatNeedTests returns the terms of some jobs that may be waiting for a challenge.
func (g *Gateway) termsThatNeedTests() (list []record.Job) {
	const most = 16
	for _, j := range g.jobs.withRole(supervising) {
		terms := j.signed.Value
		needsTest := terms.Needs.VRAM > attest.BaseMemory || terms.Needs.Model != "" || market.NeedsFullRent(&terms)
		if !needsTest || len(list) == most {
			continue
		}
		j.mu.Lock()
		for range j.state.Todo(g.now()) {
			list = append(list, terms)
			break
		}
		j.mu.Unlock()
	}
	return list
}

// report queues a test result for the ledger.
func (g *Gateway) report(ctx context.Context, t record.ClaimTest) {
	if t.Status == record.Refuted {
		g.cfg.Log.Warn("claim refuted", "node", t.Node.Short(), "device", t.Device, "claim", t.Claim)
	}
	select {
	case g.market.results <- t:
	case <-ctx.Done():
	}
}

// writeResults appends queued test results to the ledger until ctx is cancelled. A lost result is only tested again.
func (g *Gateway) writeResults(ctx context.Context) {
	const most = 64 // This many results fit an entry even if each has the longest region.
	limit := rate.NewLimiter(rate.Every(reportEvery), reportBurst)
	for {
		var tests []record.ClaimTest
		select {
		case t := <-g.market.results:
			tests = append(tests, t)
		case <-ctx.Done():
			return
		}
		if limit.Wait(ctx) != nil {
			return
		}
		for len(tests) < most && len(g.market.results) > 0 {
			tests = append(tests, <-g.market.results)
		}
		e := record.Entry{Kind: record.TypeObservation, Observation: &record.Observation{Tests: tests}}
		rand.Read(e.Idem[:])
		if err := g.log.write(ctx, e); err != nil && ctx.Err() == nil {
			g.cfg.Log.Warn("cannot record test results", "err", err)
		}
	}
}
