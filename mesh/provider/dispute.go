package provider

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

const (
	// challengesEvery is how often a provider polls the ledger for challenges to its payouts.
	challengesEvery = time.Minute
	// largeMeshChallengesEvery applies to a provider with uplinks, which connects to a keeper for each poll. A challenge
	// leaves at least an hour for the answer.
	largeMeshChallengesEvery = 5 * time.Minute
	// maxDisputeAge is the longest that a dispute can last, in ms. The answer and the verdict may each take a week.
	maxDisputeAge = 15 * 24 * 3_600_000
)

// answerChallenges polls for challenges and answers them until ctx is cancelled.
func (p *Provider) answerChallenges(ctx context.Context) {
	if p.cfg.Post == nil || len(p.cfg.File.Raw()) == 0 {
		return
	}
	answered := map[record.Ref]bool{}
	for wait := challengesEvery; delay.Sleep(ctx, wait); {
		if wait = challengesEvery; p.Uplinks() != nil {
			wait = largeMeshChallengesEvery
		}
		q := wire.QueryRequest{Node: p.cfg.Key.ID(), Kind: record.TypeChallenge, Since: p.now() - maxDisputeAge}
		entries, err := p.ledger.Entries(ctx, q)
		if err != nil {
			p.cfg.Log.Debug("cannot poll for challenges", "err", err)
		}
		for _, e := range entries {
			if e.Value.Challenge == nil || answered[e.Value.Challenge.Lease] {
				continue
			}
			lease := e.Value.Challenge.Lease
			err := p.answer(ctx, lease)
			// If the ledger rejects the answer, the dispute is already over, so do not retry.
			answered[lease] = err == nil || wire.Is(err, wire.Invalid) || wire.Is(err, wire.Denied)
			if err != nil && ctx.Err() == nil {
				p.cfg.Log.Warn("cannot answer challenge", "lease", lease, "err", err)
			}
		}
	}
}

// answer lets the keepers download a lease's transcript, and writes an Answer entry to the ledger.
func (p *Provider) answer(ctx context.Context, lease record.Ref) error {
	var r record.Receipt
	entries, err := p.ledger.Entries(ctx, wire.QueryRequest{Lease: lease, Kind: record.TypeSettle, Limit: 1})
	for _, e := range entries {
		if s := e.Value.Settle; s != nil && s.Receipt.By() == p.cfg.Key.ID() && s.Receipt.Value.Lease == lease {
			r = s.Receipt.Value
		}
	}
	if err != nil {
		return err
	}
	sealed, err := p.cfg.Blobs.Bytes(r.Outputs, record.MaxManifest)
	if err != nil {
		return fmt.Errorf("the lease's outputs are no longer stored: %w", err)
	}
	var m record.Manifest
	plain, err := p.opener.Open(sealed, wire.SealManifest)
	if err == nil {
		err = record.Decode(plain, &m)
	}
	if err != nil {
		return fmt.Errorf("read the lease's manifest: %w", err)
	}
	until := p.now() + maxDisputeAge
	if err := p.cfg.Blobs.PinAll(until, r.Outputs, m.Transcript.Ref); err != nil {
		return err
	}
	p.mu.Lock()
	p.leases.evidence[r.Outputs], p.leases.evidence[m.Transcript.Ref] = until, until
	p.mu.Unlock()
	p.cfg.Log.Info("answering a challenge to a payout", "job", r.Job.JobID(), "lease", lease)
	return p.cfg.Post(ctx,
		record.Entry{Kind: record.TypeAnswer, Idem: sha256.Sum256(append([]byte("answer"), lease[:]...)),
			Answer: &record.Answer{Lease: lease, Opening: r.Outputs}})
}

// isEvidenceForLocked reports whether peer is a keeper that may download the blob as evidence in a dispute.
func (p *Provider) isEvidenceForLocked(peer record.NodeID, ref record.Ref) bool {
	_, keeper := p.mesh().Keeper(peer)
	return keeper && p.leases.evidence[ref] >= p.now()
}
