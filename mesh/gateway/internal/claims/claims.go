// Package claims tests what providers claim about their devices: their speed, their memory, and that no other key sells
// them. It writes the results to the ledger, from which every gateway's order book takes them.
//
// A Tester and a Reporter are safe for concurrent use. A Tester works on copies of the order book's facts, and calls
// Providers without holding its lock.
package claims

import (
	"context"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/market"
)

// Providers is what the tester needs from the fleet while tests run.
type Providers interface {
	// AdvertSeq returns the sequence number of a provider's newest advert.
	AdvertSeq(id record.NodeID) uint64
	// Uniqueness returns what the ledger says about a provider's device and about a UUID.
	Uniqueness(id record.NodeID, device int, uuid record.Ref) Uniqueness
}

// Uniqueness says who sells a device.
type Uniqueness struct {
	Last      badge.Test    // the latest result for the provider's device
	Seller    record.NodeID // the key that sells the device with the UUID
	Contested bool          // the seller is another key, and has an advert
}

// A Snapshot is a copy of what the order book holds at one moment.
type Snapshot struct {
	// Now must be read before the other fields. A test that ends while they are copied then counts as too recent for
	// another one, so no test is started from facts that are older than the last.
	Now       record.Millis
	Params    record.Params
	Providers []Provider
	Wanted    []Wanted
}

// A Provider is a node with an advert.
type Provider struct {
	ID      record.NodeID
	Joined  record.Millis // changes if the node's advert expires and the node returns
	Devices []Device      // empty unless this gateway tests the node when no job waits
}

// A Device is a provider's device, with the ledger's latest results for it.
type Device struct {
	market.Candidate
	Open                  bool // it is for sale now
	LastSpeed, LastMemory badge.Test
}

// A Wanted is a device that a waiting job could use once its claims are tested.
type Wanted struct {
	Device
	Needs record.Needs
}

// A Tester tests the devices of one gateway's providers.
type Tester struct {
	env       *env.Env
	providers Providers
	report    func(context.Context, record.ClaimTest)

	mu         sync.Mutex
	params     record.Params // of the last snapshot
	subjects   map[record.NodeID]*subject
	challenges int // number of running challenges
}

// A subject is what the tester remembers about one provider.
type subject struct {
	joined     record.Millis
	identified record.Millis // when the provider was last asked for its UUIDs
	devices    [record.MaxDevices]*trial
}

// NewTester returns a tester that passes each result to report.
func NewTester(e *env.Env, p Providers, report func(context.Context, record.ClaimTest)) *Tester {
	return &Tester{env: e, providers: p, report: report}
}

// StartDue starts the tests that are due, in the background. It forgets the providers that the snapshot lacks.
func (v *Tester) StartDue(s Snapshot) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.params = s.Params
	v.followLocked(s.Providers)
	for _, w := range s.Wanted {
		v.challengeForJobLocked(w, s.Now)
	}
	for _, p := range s.Providers {
		if len(p.Devices) == 0 {
			continue
		}
		v.identifyIfDueLocked(p, s.Now)
		if !s.Params.Badges.TestClaims {
			continue
		}
		for _, d := range p.Devices {
			v.challengeIfDueLocked(d, v.subjects[p.ID], s.Now)
		}
	}
}

// followLocked keeps a subject for each of the providers, and for no other. One that has rejoined starts afresh.
func (v *Tester) followLocked(providers []Provider) {
	subjects := make(map[record.NodeID]*subject, len(providers))
	for _, p := range providers {
		s := v.subjects[p.ID]
		if s == nil || s.joined != p.Joined {
			s = &subject{joined: p.Joined}
		}
		subjects[p.ID] = s
	}
	v.subjects = subjects
}
