// Package explain reports what happened to a job on the market, why a provider's node is idle, and whether a job's
// auction awards were correct. It reads the ledger and the gateways' auction records through a client, and returns
// values for the CLI and web pages to display. It keeps no state and is safe for concurrent use.
package explain

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market"
	"idlemesh/mesh/market/auction"
	"idlemesh/mesh/wire"
)

// maxClockSkew is the tolerated difference in milliseconds between a gateway's clock and ledger time.
const maxClockSkew = 120_000

// records fetches auction records from the gateways and returns them sorted by time. It tolerates unreachable
// gateways as long as one responds.
func records(
	ctx context.Context, c *client.Client, gateways []record.NodeID, q wire.AuctionsRequest,
) (all []record.Signed[auction.Record], _ error) {
	failed := 0
	for _, id := range gateways {
		list, err := c.Auctions(ctx, id, q)
		if err != nil {
			if failed++; failed == len(gateways) {
				return nil, err
			}
		}
		for _, x := range list {
			r, err := record.Open[auction.Record](x.Record)
			if err != nil {
				return nil, wire.Refuse(wire.Unverified, fmt.Sprintf("a record of gateway %s: %v", id.Short(), err))
			}
			if cmp.Or(q.Job, r.Value.Job) == r.Value.Job {
				all = append(all, r)
			}
		}
	}
	slices.SortStableFunc(all, func(x, y record.Signed[auction.Record]) int {
		return cmp.Compare(x.Value.Time, y.Value.Time)
	})
	return all, nil
}

type entry struct {
	record.Entry
	time record.Millis
}

// readJob returns a job's ledger entries and the auction records of every gateway that supervised it.
func readJob(
	ctx context.Context, c *client.Client, job record.Ref,
) (entries []entry, _ []record.Signed[auction.Record], _ error) {
	var gateways []record.NodeID
	q := wire.AuctionsRequest{Job: job}
	for row, err := range c.Query(ctx, wire.QueryRequest{Job: job}) {
		if err != nil {
			return nil, nil, err
		}
		signed, err := row.Open(0)
		if err != nil {
			return nil, nil, err
		}
		switch e := signed.Value; {
		case e.Job != nil:
			gateways, q.Window.From = append(gateways, e.Job.Value.Delegate), row.Time-maxClockSkew
		case e.Adopt != nil && !slices.Contains(gateways, signed.By()):
			gateways = append(gateways, signed.By())
		case e.Close != nil || e.Settle != nil && e.Settle.Last:
			q.Window.Until = row.Time + maxClockSkew
		}
		entries = append(entries, entry{signed.Value, row.Time})
	}
	if len(entries) == 0 {
		return nil, nil, wire.Refuse(wire.NotFound, "the ledger has no job "+job.JobID())
	}
	list, err := records(ctx, c, gateways, q)
	return entries, list, err
}

// Audit recomputes each award of a job from the signed bids and the whole log. It verifies the log against the
// returned tree head and calls progress after each entry.
func Audit(
	ctx context.Context, c *client.Client, job record.Ref, progress func(done, total uint64),
) ([]auction.Finding, tree.Head, error) {
	entries, list, err := readJob(ctx, c, job)
	if err != nil {
		return nil, tree.Head{}, err
	}
	a := auction.NewAudit(c.Mesh().Value, job, list)
	head, err := c.ReadLog(ctx, func(row wire.Row, e record.Signed[record.Entry], size uint64) {
		a.Add(row.Index, row.Time, e)
		progress(row.Index+1, size)
	})
	if leases := slices.DeleteFunc(entries, func(e entry) bool {
		return e.Lease == nil
	}); err == nil && len(a.Findings) != len(leases) {
		err = &wire.Error{
			Code: wire.Unavailable, Text: "the job is still being placed",
			Next: "the same command again, once it has ended",
		}
	}
	return a.Findings, head, err
}

// exclusionText describes why a node was not asked to bid.
func exclusionText(o auction.Exclusion) string {
	var why []string
	for _, r := range o.Why {
		if r == market.Busy && o.Away {
			why = append(why, "is paused: its owner or another gateway has it")
		} else {
			why = append(why, r.Explain())
		}
	}
	return strings.Join(why, "; ")
}
