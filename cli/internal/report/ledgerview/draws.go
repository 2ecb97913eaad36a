package ledgerview

import (
	"context"
	"fmt"
	"slices"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// Draws lists a provider's tasks that were drawn, or selected for a check, so that their pay is not final yet.
type Draws struct {
	Undelivered   []DrawView `json:"undelivered,omitempty"`
	AwaitingCheck []DrawView `json:"awaiting_check,omitempty"`

	isTeam bool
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
	all.isTeam = cl.IsTeam()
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

// UndeliveredText says for which tasks the provider still owes the evidence for a check, and by when, or returns "".
// The text does not depend on the node's state.
func (all Draws) UndeliveredText() string {
	return all.undeliveredText("a node delivers only while it is on offer, and must do so before %v" +
		penaltyText(all.isTeam))
}

// penaltyText ends a sentence with what follows if a task is not delivered.
func penaltyText(isTeam bool) string {
	if isTeam {
		return ", or the result stays unchecked"
	}
	return ", or lose that pay and be fined"
}

// UndeliveredTextOf says for which tasks the provider still owes the evidence for a check, and by when, or returns "".
// Unlike UndeliveredText, it uses the node's state to say whether the owner has to act.
func (all Draws) UndeliveredTextOf(forSale bool, duties []wire.Duty) string {
	switch {
	case slices.ContainsFunc(duties, func(d wire.Duty) bool { return d.Kind == wire.DutyDelivery }):
		return all.undeliveredText("the node is delivering now; the deadline is %v")
	case forSale:
		return all.undeliveredText("the node delivers by itself if it stays on offer; the deadline is %v")
	}
	return all.undeliveredText("offer the device again before %v" + penaltyText(all.isTeam))
}

// undeliveredText returns a summary of the undelivered tasks, followed by format filled in with their earliest
// deadline.
func (all Draws) undeliveredText(format string) string {
	if len(all.Undelivered) == 0 {
		return ""
	}
	total, first, _ := all.summarize(all.Undelivered)
	return total + "; " + fmt.Sprintf(format, first)
}

// DeliveryWarning tells an owner who stops selling about the ended tasks that may still need a delivery.
func DeliveryWarning(tasks uint32, isTeam bool) string {
	days := record.DeliveryPeriod.Duration() / (24 * time.Hour)
	return fmt.Sprintf("%d %s may be drawn for a check; the node must then be on offer again within %d days to deliver%s",
		tasks, humanize.Plural(int(tasks), "ended task"), days, penaltyText(isTeam))
}

// AwaitingCheckText says what has been delivered and when its pay becomes final, or returns "".
func (all Draws) AwaitingCheckText() string {
	if len(all.AwaitingCheck) == 0 {
		return ""
	}
	total, _, last := all.summarize(all.AwaitingCheck)
	if all.isTeam {
		return total + ", delivered"
	}
	return fmt.Sprintf("%s, delivered; the pay is final after the check, and by %v at the latest", total, last)
}

// summarize describes the number and the pay of some draws, and returns their earliest and latest deadline.
func (all Draws) summarize(list []DrawView) (total string, first, last term.Stamp) {
	var held record.Amount
	first = list[0].Deadline
	for _, d := range list {
		held += d.Held
		first, last = min(first, d.Deadline), max(last, d.Deadline)
	}
	total = fmt.Sprintf("%d %s", len(list), humanize.Plural(len(list), "task"))
	if !all.isTeam {
		total += " for " + humanize.Credits(held) + " cr"
	}
	return total, first, last
}
