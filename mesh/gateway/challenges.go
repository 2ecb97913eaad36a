package gateway

import (
	"context"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/wire"
)

// A challenge is a dispute in the ledger about a payout, and must be answered with the run's transcript. The
// provider may be offline by then. The job's gateways also hold the transcript, so they answer in its place.

const (
	// challengesEvery is the interval between polls for challenges, and the time limit of one attempt to answer. A
	// challenge leaves at least an hour.
	challengesEvery = time.Minute
)

// answerChallenges answers the challenges to the payouts of this gateway's jobs until ctx is cancelled.
func (g *Gateway) answerChallenges(ctx context.Context) {
	var from uint64 // the ledger index from which challenges may still need an answer
	for delay.Sleep(ctx, challengesEvery) {
		from = g.answerChallengesFrom(ctx, from)
	}
}

// answerChallengesFrom answers the challenges from a ledger index on, and returns the index at which to continue.
func (g *Gateway) answerChallengesFrom(ctx context.Context, from uint64) uint64 {
	var challenges []follower.Entry
	q := wire.QueryRequest{Kind: record.TypeChallenge, From: from, Since: g.env.Now() - account.MaxDisputeAge}
	for e, err := range g.env.Ledger.Query(ctx, q) {
		if err != nil {
			return from
		}
		challenges = append(challenges, e)
	}
	hasFailed := false
	for _, e := range challenges {
		err := g.answerChallenge(ctx, e.Challenge.Lease, e.Time+account.MaxDisputeAge)
		if err != nil && ctx.Err() == nil {
			g.env.Log.Warn("cannot answer a challenge yet", "lease", e.Challenge.Lease, "err", err)
		}
		hasFailed = hasFailed || err != nil
		if !hasFailed {
			from = e.Index + 1
		}
	}
	return from
}

// answerChallenge serves the evidence of an open dispute until the given time, and says so in the ledger unless another
// party has. It does nothing for another gateway's job.
func (g *Gateway) answerChallenge(ctx context.Context, lease record.Ref, until record.Millis) error {
	ctx, cancel := context.WithTimeout(ctx, challengesEvery)
	defer cancel()
	disputes, err := wire.ReadFacts[account.Dispute](ctx, g.env.Keepers,
		wire.FactsRequest{Kind: account.FactDispute, Of: []record.Ref{lease}})
	if err != nil || disputes[0].Verdict != 0 || disputes[0].Deadline < g.env.Now() {
		return err
	}
	var settled follower.Entry
	for e, err := range g.env.Ledger.Query(ctx, wire.QueryRequest{Lease: lease, Kind: record.TypeSettle, Limit: 1}) {
		if err != nil {
			return err
		}
		settled = e
	}
	if settled.Settle == nil {
		return wire.Refuse(wire.NotFound, "the keeper does not list the lease's settlement")
	}
	r := settled.Settle.Receipt
	j, err := g.find(ctx, r.Value.Job)
	// A receipt that no gateway has verified could name the hashes of other parties' data.
	if err != nil || !j.outputsBelongOn(g.env.ID, settled) {
		return err
	}
	if err := g.discloseToJudges(ctx, j.signed, r, until); err != nil || disputes[0].Answered {
		return err
	}
	_, err = g.env.Ledger.Append(ctx, record.Entry{
		Kind: record.TypeAnswer, Stream: j.ref, Idem: follower.Idem("gateway's answer", lease),
		Answer: &record.Answer{Lease: lease, Opening: r.Value.Outputs},
	})
	if wire.Is(err, wire.Invalid) { // The provider or another gateway was faster.
		return nil
	}
	return err
}

// discloseToJudges retains what the replay of a receipt needs, even beyond the job's retention, and lets the job's
// auditors download it.
func (g *Gateway) discloseToJudges(
	ctx context.Context, job record.Signed[record.Job], r record.Signed[record.Receipt], until record.Millis,
) error {
	body, m, err := g.storage.LoadResult(ctx, job, r)
	// The job's other inputs and outputs may have expired, and a replay does without them.
	if err != nil && (m.Transcript.Size == 0 || !g.storage.Has([]record.Blob{body.Module, m.Transcript})) {
		return err
	}
	evidence := []record.Blob{{Ref: job.Value.Body}, body.Module, {Ref: r.Value.Outputs}}
	if m.Transcript.Size > 0 {
		evidence = append(evidence, m.Transcript)
	}
	for _, b := range evidence {
		if err := g.storage.Retain(job.Ref(), until, b.Ref); err != nil {
			return err
		}
		for _, k := range g.env.Mesh().Judges(job.Value) {
			g.storage.Grant(k.ID(), until, b)
		}
	}
	return nil
}
