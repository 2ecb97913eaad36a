package client

import (
	"context"
	"slices"
	"strings"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/sniff"
	"idlemesh/mesh/wire"
)

// checkMode returns which of a job's tasks are checked.
func (r Request) checkMode() record.CheckMode {
	switch {
	case r.Verify:
		return record.CheckAll
	case r.optsOutOfChecks() || r.uncheckable:
		return record.Unchecked
	}
	return record.CheckSample
}

// optsOutOfChecks reports whether a request's data is not available for sampled checks. A tenant without retention
// erases the job as soon as it ends, which a check in progress would delay.
func (r Request) optsOutOfChecks() bool {
	return r.Audit == record.AuditNone || len(r.Secrets) > 0 || r.NoRetention
}

// partsFeature returns the features for a checked job that has responses or states to commit to.
func (r Request) partsFeature() record.Features {
	if r.Pool && !r.isElastic() || r.checkMode() == record.Unchecked || !r.Service && !sniff.ExportsStep(r.Module) {
		return 0
	}
	if r.Pool { // The gateway relays the messages of an elastic pool, and so can keep them.
		return record.FeatureParts | record.FeatureEvidence | record.FeatureDigests
	}
	return record.FeatureParts | record.FeatureEvidence
}

// checkVerify returns an error if a request asks for checks that it cannot have.
func (r Request) checkVerify() error {
	if !r.Verify {
		return nil
	}
	if r.Audit == record.AuditNone || len(r.Secrets) > 0 {
		return &wire.Error{Code: wire.Invalid, Next: "leave out --verify, or --secret and --audit none",
			Text: "a job with secrets or the audit mode none cannot be verified, because no checker may read it"}
	}
	return nil
}

// UncheckedResults returns the number of results that a gateway could not check since it started, by cause.
func (c *Client) UncheckedResults(ctx context.Context, gateway record.NodeID) (map[string]uint64, error) {
	rep, err := wire.Call(ctx, c.endpoint, gateway, wire.UncheckedResults, wire.Ack{})
	return rep.ByCause, err
}

// A CheckReport is the ledger's record of one check.
type CheckReport struct {
	record.Check
	Shard, Attempt uint32
	Entry          uint64        // index in the ledger
	Gateway        record.NodeID // author of the verdict
	Refund         record.Amount // what the tenant got back
	Cost           record.Amount // what the tenant paid for a check that it ordered
}

// JobChecks holds the ledger's record of a job's checks.
type JobChecks struct {
	Verdicts []CheckReport       // oldest first
	Drawn    map[record.Ref]bool // leases that were drawn for a check
	// Open lists the leases that were selected for a check and have no verdict yet, oldest first.
	Open []wire.OpenDraw
}

// Checks reads a job's checks from the ledger.
func (c *Client) Checks(ctx context.Context, job record.Ref) (JobChecks, error) {
	all, leases := JobChecks{Drawn: map[record.Ref]bool{}}, map[record.Ref]record.Lease{}
	var drawn []record.Signed[record.Receipt]
	for row, err := range c.Query(ctx, wire.QueryRequest{Job: job}) {
		if err != nil {
			return all, err
		}
		signed, err := row.Open(0)
		if err != nil {
			return all, err
		}
		switch e := signed.Value; {
		case e.Lease != nil:
			leases[e.Lease.Ref()] = e.Lease.Value
		case e.Settle != nil && e.Settle.Drawn:
			all.Drawn[e.Settle.Receipt.Value.Lease] = true
			drawn = append(drawn, e.Settle.Receipt)
		case e.Check != nil:
			l := leases[e.Check.Lease]
			all.Verdicts = append(all.Verdicts,
				CheckReport{Check: *e.Check, Shard: l.Shard, Attempt: l.Attempt, Entry: row.Index, Gateway: signed.By()})
		}
	}
	if err := c.addOpenDraws(ctx, &all, drawn); err != nil {
		return all, err
	}
	if !slices.ContainsFunc(all.Verdicts, func(r CheckReport) bool { return r.Result.Refunds() || r.Order != nil }) {
		return all, nil
	}
	return all, c.addRefunds(ctx, job, all.Verdicts)
}

// addOpenDraws sets all.Open from the receipts that were selected for a check, leaving out those that have a verdict.
func (c *Client) addOpenDraws(ctx context.Context, all *JobChecks, drawn []record.Signed[record.Receipt]) (err error) {
	judged := map[record.Ref]bool{}
	for _, r := range all.Verdicts {
		judged[r.Lease] = true
	}
	drawn = slices.DeleteFunc(drawn, func(r record.Signed[record.Receipt]) bool { return judged[r.Value.Lease] })
	all.Open, err = wire.OpenDrawsAmong(ctx, c.keepers, drawn)
	return err
}

// addRefunds fills in what each verdict has added to the client's balance, or taken from it.
func (c *Client) addRefunds(ctx context.Context, job record.Ref, verdicts []CheckReport) error {
	for row, err := range c.Query(ctx, wire.QueryRequest{Job: job, Kind: record.TypeCheck, Account: c.ID()}) {
		if err != nil {
			return err
		}
		i := slices.IndexFunc(verdicts, func(r CheckReport) bool { return r.Entry == row.Index })
		for _, m := range row.Moves {
			if i >= 0 && strings.HasPrefix(m.Account, account.Tenant.String()+":") {
				verdicts[i].Refund += m.Credit
				verdicts[i].Cost += m.Debit
			}
		}
	}
	return nil
}
