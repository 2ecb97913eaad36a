// Package dispute defends a provider's results. It answers challenges to the provider's payouts, appeals findings, and
// remembers which peers may download which evidence.
//
// A Service is safe for concurrent use. It makes no call under its lock, so a caller may hold any other.
package dispute

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

const (
	// challengesEvery is how often a provider polls the ledger for challenges to its payouts.
	challengesEvery = time.Minute
	// largeMeshChallengesEvery applies to a provider with uplinks, which connects to a keeper for each poll. A challenge
	// leaves at least an hour for the answer.
	largeMeshChallengesEvery = 5 * time.Minute
)

// Ledger reads entries whose inclusion is proven.
type Ledger interface {
	Entries(context.Context, wire.QueryRequest) ([]record.Signed[record.Entry], error)
}

// Config configures a Service. All fields but Post are required.
type Config struct {
	Node   record.NodeID
	Blobs  *blob.Store
	Opener *identity.Opener
	Ledger Ledger
	// Post writes one of the node's entries to the ledger. If it is nil, the service neither answers nor appeals.
	Post func(context.Context, record.Entry) error
	// Mesh returns the mesh with the members now in force.
	Mesh func() record.Mesh
	// HasUplinks reports whether the provider stays connected to only some of the gateways.
	HasUplinks func() bool
	Now        func() record.Millis
	Log        *slog.Logger
}

// A Service handles the disputes of one provider.
type Service struct {
	cfg     Config
	accused chan record.Ref // leases for which the node has signed a kernel call

	mu       sync.Mutex
	evidence map[record.Ref]record.Millis // blobs that keepers may download, with expiry times
	states   map[record.Ref]stateGrant    // states that the node has reproduced for checks
}

// A stateGrant lets a gateway download a state that it has asked for.
type stateGrant struct {
	gateway record.NodeID
	until   record.Millis
}

// New returns a service without disputes.
func New(c Config) *Service {
	return &Service{
		cfg: c, accused: make(chan record.Ref, maxAccused),
		evidence: map[record.Ref]record.Millis{}, states: map[record.Ref]stateGrant{},
	}
}

// AnswerChallenges polls for challenges and answers them until ctx is cancelled.
func (s *Service) AnswerChallenges(ctx context.Context) {
	if s.cfg.Post == nil {
		return
	}
	answered := map[record.Ref]bool{}
	for wait := challengesEvery; delay.Sleep(ctx, wait); {
		wait = challengesEvery
		if s.cfg.HasUplinks() {
			wait = largeMeshChallengesEvery
		}
		q := wire.QueryRequest{Node: s.cfg.Node, Kind: record.TypeChallenge, Since: s.cfg.Now() - account.MaxDisputeAge}
		entries, err := s.cfg.Ledger.Entries(ctx, q)
		if err != nil {
			s.cfg.Log.Debug("cannot poll for challenges", "err", err)
		}
		for _, e := range entries {
			if e.Value.Challenge == nil || answered[e.Value.Challenge.Lease] {
				continue
			}
			lease := e.Value.Challenge.Lease
			err := s.answer(ctx, lease)
			// If the ledger rejects the answer, the dispute is already over, so do not retry.
			answered[lease] = err == nil || wire.Is(err, wire.Invalid) || wire.Is(err, wire.Denied)
			if err != nil && ctx.Err() == nil {
				s.cfg.Log.Warn("cannot answer challenge", "lease", lease, "err", err)
			}
		}
	}
}

// answer lets the keepers download a lease's transcript, and writes an Answer entry to the ledger.
func (s *Service) answer(ctx context.Context, lease record.Ref) error {
	var r record.Receipt
	entries, err := s.cfg.Ledger.Entries(ctx, wire.QueryRequest{Lease: lease, Kind: record.TypeSettle, Limit: 1})
	for _, e := range entries {
		settle := e.Value.Settle
		if settle != nil && settle.Receipt.By() == s.cfg.Node && settle.Receipt.Value.Lease == lease {
			r = settle.Receipt.Value
		}
	}
	if err != nil {
		return err
	}
	sealed, err := s.cfg.Blobs.Bytes(r.Outputs, record.MaxManifest)
	if err != nil {
		return fmt.Errorf("the lease's outputs are no longer stored: %w", err)
	}
	var m record.Manifest
	plain, err := s.cfg.Opener.Open(sealed, wire.SealManifest)
	if err == nil {
		err = record.Decode(plain, &m)
	}
	if err != nil {
		return fmt.Errorf("read the lease's manifest: %w", err)
	}
	until := s.cfg.Now() + account.MaxDisputeAge
	if err := s.cfg.Blobs.PinAll(until, r.Outputs, m.Transcript.Ref); err != nil {
		return err
	}
	s.mu.Lock()
	s.evidence[r.Outputs], s.evidence[m.Transcript.Ref] = until, until
	s.mu.Unlock()
	s.cfg.Log.Info("answering a challenge to a payout", "job", r.Job.JobID(), "lease", lease)
	return s.cfg.Post(ctx,
		record.Entry{Kind: record.TypeAnswer, Idem: sha256.Sum256(append([]byte("answer"), lease[:]...)),
			Answer: &record.Answer{Lease: lease, Opening: r.Outputs}})
}

// GrantState lets a gateway download a reproduced state for wire.EvidencePeriod.
func (s *Service) GrantState(gateway record.NodeID, state record.Ref) {
	until := s.cfg.Now() + record.Span(wire.EvidencePeriod)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.states[state] = stateGrant{gateway, until}
}

// MayRead reports whether a peer may download a blob: a gateway the state that it has asked for, or a keeper the
// evidence in a dispute.
func (s *Service) MayRead(peer record.NodeID, ref record.Ref) bool {
	_, isKeeper := s.cfg.Mesh().Keeper(peer)
	now := s.cfg.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	grant, granted := s.states[ref]
	return granted && grant.gateway == peer || isKeeper && s.evidence[ref] >= now
}

// Expire ends the grants of states whose time is over.
func (s *Service) Expire(now record.Millis) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.states, func(_ record.Ref, g stateGrant) bool { return g.until < now })
}
