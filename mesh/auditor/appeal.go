package auditor

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// A Reviewer decides appeals on behalf of a keeper. It recomputes the one kernel call that the provider has signed, and
// sees nothing else of the job. A finding without such a call is left to the keepers' operators. A Reviewer is safe for
// concurrent use.
type Reviewer struct {
	judge *Judge // provides the ledger and the other keepers

	mu       sync.Mutex
	verdicts map[record.Ref]wire.JudgeReply // by lease
}

// NewReviewer returns a reviewer for c.Mesh. The workers of c.Pool must use the CPU.
func NewReviewer(c JudgeConfig) (*Reviewer, error) {
	j, err := NewJudge(c)
	return &Reviewer{judge: j, verdicts: map[record.Ref]wire.JudgeReply{}}, err
}

// Register registers the RPC through which other keepers ask for this keeper's verdict.
func (r *Reviewer) Register(m *wire.Mux) { wire.Handle(m, wire.Review, r.handleVerdict) }

func (r *Reviewer) handleVerdict(_ context.Context, _ wire.Caller, q wire.JudgeRequest) (wire.JudgeReply, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	v, ok := r.verdicts[q.Lease]
	if !ok {
		return v, wire.Refuse(wire.NotFound, "review: the appeal has not been decided yet")
	}
	return v, nil
}

// Run polls the ledger for appeals and reviews them until ctx is cancelled.
func (r *Reviewer) Run(ctx context.Context) error {
	cfg := r.judge.cfg
	for delay.Sleep(ctx, cfg.Every) {
		open, err := r.openAppeals(ctx)
		if err != nil {
			cfg.Log.Debug("review: cannot read the ledger", "err", err)
			continue
		}
		r.mu.Lock()
		maps.DeleteFunc(r.verdicts, func(lease record.Ref, _ wire.JudgeReply) bool { return open[lease] == 0 })
		r.mu.Unlock()
		for lease, at := range open {
			if err := r.review(ctx, lease, at); err != nil && ctx.Err() == nil {
				cfg.Log.Warn("review", "lease", lease, "err", err)
			}
		}
	}
	return nil
}

// openAppeals returns the time of each appeal that has no ruling, by lease.
func (r *Reviewer) openAppeals(ctx context.Context) (map[record.Ref]record.Millis, error) {
	open := map[record.Ref]record.Millis{}
	q := wire.QueryRequest{Kind: record.TypeAppeal, Since: record.At(r.judge.cfg.Now()) - record.Judging}
	err := r.judge.entries(ctx, q, func(at record.Millis, e record.Signed[record.Entry]) {
		open[e.Value.Appeal.Lease] = at
	})
	q.Kind = record.TypeRuling
	if err == nil && len(open) > 0 {
		err = r.judge.entries(ctx, q, func(_ record.Millis, e record.Signed[record.Entry]) {
			delete(open, e.Value.Ruling.Lease)
		})
	}
	return open, err
}

// review reaches this keeper's verdict on an appeal, and writes the ruling once a quorum agrees.
func (r *Reviewer) review(ctx context.Context, lease record.Ref, appealed record.Millis) error {
	j := r.judge
	mine, err := r.handleVerdict(ctx, wire.Caller{}, wire.JudgeRequest{Lease: lease})
	if err != nil {
		v, err := r.evaluate(ctx, lease, appealed)
		if err != nil || v == 0 {
			return err
		}
		if mine, err = j.sign(rulingEntry(lease, v), v); err != nil {
			return err
		}
		r.mu.Lock()
		r.verdicts[lease] = mine
		r.mu.Unlock()
	}
	if all := j.collectApprovals(ctx, wire.Review, lease, mine); len(all) >= int(max(j.mesh().Quorum, 1)) {
		return j.record(ctx, rulingEntry(lease, mine.Verdict), all, "lease", lease, "verdict", mine.Verdict)
	}
	return nil
}

func rulingEntry(lease record.Ref, v record.Verdict) record.Entry {
	return record.Entry{
		V: 1, Kind: record.TypeRuling, Idem: sha256.Sum256(append([]byte("review"), lease[:]...)),
		Ruling: &record.Ruling{Lease: lease, Verdict: v},
	}
}

// evaluate tests the kernel call of a finding. The verdict is zero if this keeper abstains. An accuser that has not
// shown the call's operands within evidenceTimeout loses.
func (r *Reviewer) evaluate(ctx context.Context, lease record.Ref, appealed record.Millis) (record.Verdict, error) {
	var finding record.Signed[record.Entry]
	err := r.judge.entries(ctx, wire.QueryRequest{Lease: lease, Kind: record.TypeCheck},
		func(_ record.Millis, e record.Signed[record.Entry]) { finding = e })
	if c := finding.Value.Check; err != nil || c == nil || c.Call == nil {
		return 0, err
	}
	cfg := r.judge.cfg
	opening, err := r.fetchOpening(ctx, lease, finding.By())
	switch {
	case wire.Is(err, wire.Denied):
		return 0, nil
	case err != nil && record.At(cfg.Now()) > appealed+evidenceTimeout:
		return record.Dismissed, nil
	case err != nil:
		return 0, fmt.Errorf("opening: %w", err)
	}
	got, err := (&check.Runner{Pool: cfg.Pool, Blobs: cfg.Blobs}).RunOpening(ctx, opening)
	if finding.By() != cfg.Key.ID() { // A gateway on this node still has to show the opening to others.
		_, _ = cfg.Blobs.Erase(opening.Ref) // The blob is not pinned, so it would be evicted anyway.
	}
	switch claim := finding.Value.Check.Call.Value; {
	case err != nil && !errors.Is(err, check.ErrOpening):
		return 0, err
	case err == nil && got.Before == claim.Before && got.After != claim.After:
		return record.Upheld, nil
	}
	return record.Dismissed, nil
}

func (r *Reviewer) fetchOpening(ctx context.Context, lease record.Ref, accuser record.NodeID) (record.Blob, error) {
	cfg := r.judge.cfg
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	rep, err := wire.Call(ctx, cfg.Open, accuser, wire.Opening, wire.JudgeRequest{Lease: lease})
	b := rep.Opening
	switch {
	case err != nil || b.Size == 0 || b.Size > trace.MaxOpening || len(b.Key) != 32:
		return b, cmp.Or(err, errors.New("the gateway names an invalid blob"))
	case cfg.Blobs.Has(b.Ref) && accuser != cfg.Key.ID():
		// The keeper erases the opening afterwards, so the accuser must not be able to name one of its other blobs.
		return b, errors.New("the gateway names a blob that is here already")
	case accuser != cfg.Key.ID():
		err = cfg.Blobs.Fetch(ctx, b.Ref, int64(b.Size), nil, accuser)
	}
	return b, err
}
