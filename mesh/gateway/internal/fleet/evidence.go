package fleet

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/follower"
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

// A subject is what this gateway remembers about testing one provider. The service's lock guards it.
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
func (f *Service) weighLocked(id record.NodeID, now record.Millis) {
	o, offered := f.offers[id]
	if !offered || f.env.Level() < record.LevelTrust {
		return
	}
	s := f.subjects[id]
	if s == nil {
		s = &subject{joined: now}
		f.subjects[id] = s
	}
	if s.region != o.Region {
		s.region, s.locates, s.locateAt = o.Region, 0, 0
	}
	if now-s.graded >= regradeEvery {
		s.badge, s.graded = f.badges.Badge(id, now), now
	}
	locating := s.locates < locateTries && hasLandmark(f.env.Mesh(), o.Region)
	for i, a := range o.adverts() {
		e := attest.Weigh(f.badges, attest.Subject{Node: id, Index: i, Advert: a, Locating: locating,
			Answers: o.features&record.FeatureChallenges != 0}, now, f.book.Params().Badges)
		e.Badge = s.badge
		f.book.SetEvidence(id, i, e)
	}
}

// applyEvidence updates badges and claims with a ledger entry.
func (f *Service) applyEvidence(e follower.Entry) {
	summary := record.Summarize(e.By, e.Entry)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range f.badges.Add(e.Index, e.Time, summary) {
		if s := f.subjects[id]; s != nil {
			s.graded = 0
			f.weighLocked(id, f.env.Now())
			f.Wake()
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
func (f *Service) testClaims(context.Context) {
	if f.env.Level() < record.LevelTrust || !f.env.IsMember(f.env.ID) {
		return
	}
	waiting, now := f.jobs.Waiting(needsTest, maxTestedJobs), f.env.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	challenges := f.book.Params().Badges.TestClaims
	for _, terms := range waiting {
		for _, c := range f.book.Untested(now, terms) {
			f.challengeForJobLocked(c, terms.Needs, now)
		}
	}
	for id, s := range f.subjects {
		o := f.offers[id]
		if o.Expires <= now || o.Device.Simulated || o.features&record.FeatureChallenges == 0 || !f.isUplink(o) {
			continue
		}
		f.identifyIfDueLocked(id, s, now)
		for i := 0; challenges && i <= len(o.more); i++ {
			f.challengeIfDueLocked(f.book.DeviceCandidate(now, id, i), s, now)
		}
	}
	f.locateIfDueLocked(now)
}

// isUplink reports whether a provider stays connected to this gateway.
func (f *Service) isUplink(o offer) bool {
	return len(o.uplinks) == 0 || slices.Contains(o.uplinks, f.env.ID)
}

// maxTestedJobs limits the waiting jobs for which one pass starts challenges.
const maxTestedJobs = 16

// needsTest reports whether a job may have to wait for a challenge.
func needsTest(t record.Job) bool {
	return t.Needs.VRAM > attest.BaseMemory || t.Needs.Model != "" || market.NeedsFullRent(&t)
}

// report queues a test result for the ledger.
func (f *Service) report(ctx context.Context, t record.ClaimTest) {
	if t.Status == record.Refuted {
		f.env.Log.Warn("claim refuted", "node", t.Node.Short(), "device", t.Device, "claim", t.Claim)
	}
	select {
	case f.results <- t:
	case <-ctx.Done():
	}
}

// writeResults appends queued test results to the ledger until ctx is cancelled. A lost result is only tested again.
func (f *Service) writeResults(ctx context.Context) {
	const most = 64 // This many results fit an entry even if each has the longest region.
	limit := rate.NewLimiter(rate.Every(reportEvery), reportBurst)
	for {
		var tests []record.ClaimTest
		select {
		case t := <-f.results:
			tests = append(tests, t)
		case <-ctx.Done():
			return
		}
		if limit.Wait(ctx) != nil {
			return
		}
		for len(tests) < most && len(f.results) > 0 {
			tests = append(tests, <-f.results)
		}
		e := record.Entry{Kind: record.TypeObservation, Observation: &record.Observation{Tests: tests}}
		rand.Read(e.Idem[:])
		if err := f.env.Ledger.Write(ctx, e); err != nil && ctx.Err() == nil {
			f.env.Log.Warn("cannot record test results", "err", err)
		}
	}
}
