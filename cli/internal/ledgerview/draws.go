package ledgerview

import (
	"context"
	"fmt"

	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// Draws lists a provider's tasks whose pay is not final.
type Draws struct {
	Undelivered   []DrawView `json:"undelivered,omitempty"`
	AwaitingCheck []DrawView `json:"awaiting_check,omitempty"`
}

// A DrawView is the printed form of a drawn lease without a verdict.
type DrawView struct {
	Job   string        `json:"job"`
	Shard uint32        `json:"shard"`
	Lease record.Ref    `json:"lease"`
	Held  record.Amount `json:"held_ucr"`
	// Deadline is when undelivered work fails, and delivered work is paid even without a check.
	Deadline term.Stamp `json:"deadline"`
}

// DrawsOf reads the open draws of some providers.
func DrawsOf(ctx context.Context, cl *client.Client, providers ...record.NodeID) (all Draws, _ error) {
	for _, id := range providers {
		open, err := cl.OpenDraws(ctx, id)
		if err != nil {
			return all, err
		}
		all.add(open)
	}
	return all, nil
}

func (all *Draws) add(open []wire.OpenDraw) {
	for _, d := range open {
		list := &all.Undelivered
		if d.Delivered {
			list = &all.AwaitingCheck
		}
		*list = append(*list, DrawView{d.Job.JobID(), d.Shard, d.Lease, d.Held, term.Stamp(d.Deadline)})
	}
}

// UndeliveredText says what the provider still owes and by when, or returns "".
func (all Draws) UndeliveredText() string {
	if len(all.Undelivered) == 0 {
		return ""
	}
	total, first, _ := summarize(all.Undelivered)
	return fmt.Sprintf("%s; put the device up for sale before %v, or lose that pay and be fined", total, first)
}

// AwaitingCheckText says what has been delivered and when its pay becomes final, or returns "".
func (all Draws) AwaitingCheckText() string {
	if len(all.AwaitingCheck) == 0 {
		return ""
	}
	total, _, last := summarize(all.AwaitingCheck)
	return fmt.Sprintf("%s, delivered; the pay is final after the check, and by %v at the latest", total, last)
}

// summarize describes the number and the pay of some draws, and returns their earliest and latest deadline.
func summarize(list []DrawView) (total string, first, last term.Stamp) {
	var held record.Amount
	first = list[0].Deadline
	for _, d := range list {
		held += d.Held
		first, last = min(first, d.Deadline), max(last, d.Deadline)
	}
	total = fmt.Sprintf("%d %s for %s cr", len(list), humanize.Plural(len(list), "task"), humanize.Credits(held))
	return total, first, last
}
