package fleet

import (
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/claims"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/internal/attest"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// Packages claims and region test providers' claims and write the results to the ledger. Every gateway's order book
// takes them from there, through package badge.

// regradeEvery is how long a provider's badge is cached between entries that concern it, in ms.
const regradeEvery = 60_000

// A subject is a provider whose claims count only with evidence. The service's lock guards it.
type subject struct {
	joined record.Millis
	badge  record.Badge
	graded record.Millis // when badge was computed
}

func (o offer) adverts() []record.Advert { return append([]record.Advert{o.Advert}, o.more...) }

// weighLocked passes the evidence about a provider's devices to the order book.
func (f *Service) weighLocked(id record.NodeID, now record.Millis) {
	o, offered := f.offers[id]
	if !offered {
		return
	}
	s := f.subjects[id]
	if s == nil {
		s = &subject{joined: now}
		f.subjects[id] = s
	}
	if now-s.graded >= regradeEvery {
		s.badge, s.graded = f.badges.Badge(id, now), now
	}
	locating := f.regions.Track(id, o.Region)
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
	if !f.env.IsMember(f.env.ID) {
		return
	}
	s := f.claimsSnapshot(f.jobs.Waiting(needsTest, maxTestedJobs))
	f.devices.StartDue(s)
	f.regions.StartDue(s.Now)
}

// claimsSnapshot copies what decides which devices are tested, given the terms of the waiting jobs.
func (f *Service) claimsSnapshot(waiting []record.Job) claims.Snapshot {
	now := f.env.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	describe := func(c market.Candidate) claims.Device {
		return claims.Device{
			Candidate: c, Open: isOpen(c.Advert, now),
			LastSpeed:  f.badges.Test(c.ID, c.Index, record.ClaimSpeed),
			LastMemory: f.badges.Test(c.ID, c.Index, record.ClaimMemory),
		}
	}
	snapshot := claims.Snapshot{Now: now, Params: f.book.Params()}
	for _, terms := range waiting {
		for _, c := range f.book.Untested(now, terms) {
			snapshot.Wanted = append(snapshot.Wanted, claims.Wanted{Device: describe(c), Needs: terms.Needs})
		}
	}
	for id, s := range f.subjects {
		o, p := f.offers[id], claims.Provider{ID: id, Joined: s.joined}
		answers := !o.Device.Simulated && o.features&record.FeatureChallenges != 0
		if o.Expires > now && answers && o.hasUplink(f.env.ID) {
			for i := range 1 + len(o.more) {
				p.Devices = append(p.Devices, describe(f.book.DeviceCandidate(now, id, i)))
			}
		}
		snapshot.Providers = append(snapshot.Providers, p)
	}
	return snapshot
}

// hasUplink reports whether the provider stays connected to a gateway.
func (o offer) hasUplink(gateway record.NodeID) bool {
	return len(o.uplinks) == 0 || slices.Contains(o.uplinks, gateway)
}

// maxTestedJobs limits the waiting jobs for which one pass starts challenges.
const maxTestedJobs = 16

// needsTest reports whether a job may have to wait for a challenge.
func needsTest(t record.Job) bool {
	return t.Needs.VRAM > attest.BaseMemory || t.Needs.Model != "" || market.NeedsFullRent(&t)
}
