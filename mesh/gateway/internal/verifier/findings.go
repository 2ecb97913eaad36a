package verifier

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/wire"
)

// A finding is a failed check that awaits its ruling.
type finding struct {
	account.Finding
	job, lease record.Ref
}

// endFinding drops a finding. It reports whether the ruling has dismissed the last open one against its provider.
func (v *Service) endFinding(r record.Ruling) (provider record.NodeID, cleared bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	x := v.findings[r.Lease]
	delete(v.findings, r.Lease)
	if x == nil || r.Verdict != record.Dismissed {
		return provider, false
	}
	for _, other := range v.findings {
		if other.Provider == x.Provider {
			return provider, false
		}
	}
	return x.Provider, true
}

// openingsDir holds a file for each finding that has a kernel call. It names the opening's blob and holds its key.
const openingsDir = "openings"

func (v *Service) openingPath(lease record.Ref) string {
	return filepath.Join(v.env.Path(openingsDir), lease.String())
}

// keepOpening stores the opening of a finding until no appeal can need it. It is erased with the job's other data.
func (v *Service) keepOpening(c *checkCase, opening record.Blob) error {
	if v.env.Dir == "" {
		return errors.New("the gateway has no directory")
	}
	until := (v.env.Now() + record.AppealPeriod + record.Judging).WholeHour()
	if err := v.data.Retain(c.entry.Job, until, opening.Ref); err != nil {
		return err
	}
	sealed, err := v.env.Seal(opening, wire.SealRecomputation, v.env.Key.PublicKey())
	if err != nil {
		return err
	}
	return env.WriteFile(v.openingPath(c.entry.Lease), sealed)
}

// showOpening lets a keeper download the kernel call of a finding. That is a piece of the tenant's data, so it takes an
// appeal, and a keeper inside the job's region.
func (v *Service) showOpening(
	ctx context.Context, c wire.Caller, q wire.JudgeRequest,
) (rep wire.OpeningReply, _ error) {
	if err := errors.Join(v.env.AwaitReady(ctx), v.env.Ledger.Sync(ctx)); err != nil {
		return rep, err
	}
	var x finding
	v.mu.Lock()
	if open := v.findings[q.Lease]; open != nil {
		x = *open
	}
	v.mu.Unlock()
	if !x.Appealed {
		return rep, wire.Refuse(wire.NotFound, "opening: the lease has no open appeal")
	}
	terms, err := v.jobs.Terms(ctx, x.job)
	if err != nil {
		return rep, err
	}
	if !v.env.Mesh().MayHold(c.ID, terms.Needs.Region) || v.data.IsErased(x.job) {
		return rep, wire.Refuse(wire.Denied, "opening: the keeper is outside the job's region, or the job was erased")
	}
	sealed, err := os.ReadFile(v.openingPath(q.Lease))
	if err == nil {
		err = v.env.Unseal(sealed, wire.SealRecomputation, &rep.Opening)
	}
	if err != nil {
		return rep, wire.Refuse(wire.NotFound, "opening: the gateway no longer has it")
	}
	v.data.Grant(c.ID, x.Deadline, rep.Opening)
	return rep, nil
}

// endFindings records the default ruling for findings whose deadline has passed, and removes the openings of those
// that have ended. It leaves another gateway's findings to that gateway for a day.
func (v *Service) endFindings(ctx context.Context) {
	var due []record.Ruling
	v.mu.Lock()
	for _, x := range v.findings {
		if x.Deadline+env.MaxClockSkew < v.env.Now() && (x.Accuser == v.env.ID || x.Deadline+env.Day < v.env.Now()) {
			due = append(due, record.Ruling{Lease: x.lease, Verdict: x.DefaultVerdict()})
		}
	}
	v.mu.Unlock()
	for _, r := range due {
		_, err := v.env.Ledger.Append(ctx, record.Entry{
			Kind: record.TypeRuling, Idem: follower.Idem("ruling", r.Lease), Ruling: &r,
		})
		if err != nil && ctx.Err() == nil {
			v.env.Log.Warn("cannot end a finding", "lease", r.Lease, "err", err)
		}
	}
	files, _ := os.ReadDir(v.env.Path(openingsDir)) // The directory does not exist before the first finding.
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, f := range files {
		lease, err := record.ParseRef(f.Name())
		if err == nil && v.findings[lease] == nil && v.queue.pending[caseKey{kindCheck, lease}] == nil {
			_ = os.Remove(v.openingPath(lease)) // The next pass tries again.
		}
	}
}
