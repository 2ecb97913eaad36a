package term

import (
	"fmt"
	"strings"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// Share formats parts per million as a fraction, rounded down so that it can be passed to --min-reliability.
func Share(ppm uint32) string { return fmt.Sprintf("%d.%02d", ppm/1e6, ppm%1e6/1e4) }

// Speed formats a device's advertised speed and the time of its last benchmark.
func Speed(o wire.Offer) string {
	switch {
	case o.Device.Simulated:
		return fmt.Sprintf("%d ‰, simulated", o.Device.Speed)
	case o.Measured == 0:
		return fmt.Sprintf("%d ‰, not measured", o.Device.Speed)
	}
	return fmt.Sprintf("%d ‰, measured %s", o.Device.Speed, o.Measured.Time().Format(time.DateOnly))
}

// Reliability formats a provider's reliability. The estimate is zero until the provider has completed a task.
func Reliability(ppm uint32) string {
	if ppm == 0 {
		return "unproven"
	}
	return Share(ppm)
}

// TooExpensive reports whether an offer asks more than market.HighestFloor. A zero reserve price means
// that it is unknown.
func TooExpensive(o wire.Offer, reserve record.Amount) bool {
	return reserve > 0 && o.Device.Rate(o.Ask) > market.HighestFloor(reserve)
}

// NextOpening returns the start of an offer's next window, or zero if it has none.
func NextOpening(o wire.Offer, now record.Millis) record.Millis {
	for _, w := range o.Windows {
		if w.From > now {
			return w.From
		}
	}
	return 0
}

// OfferState says whether a device that a gateway lists can take a task now, and otherwise why not.
func OfferState(o wire.Offer, reserve record.Amount) string {
	now := record.At(time.Now())
	switch next := NextOpening(o, now); {
	case o.State == "refuted", o.State == "suspended", o.State == wire.StateDelivering:
		return o.State
	case !o.Open && next != 0:
		return "opens in " + humanize.Age(next-now)
	case !o.Open || o.State == "paused":
		return "paused"
	case TooExpensive(o, reserve):
		return "too expensive"
	case o.Leases >= o.Slots:
		return "busy"
	}
	return "free"
}

// NodeColumns returns the table columns for a list of providers, in a mesh whose reserve price is unknown.
func NodeColumns() []Column[wire.NodeInfo] { return NodeColumnsAt(0) }

// NodeColumnsAt is like NodeColumns, but also marks the providers that ask more than the given reserve price.
func NodeColumnsAt(reserve record.Amount) []Column[wire.NodeInfo] {
	return []Column[wire.NodeInfo]{
		PartyColumn("node", func(n wire.NodeInfo) record.NodeID { return n.ID }),
		{Head: "device", Cell: func(n wire.NodeInfo) string { return Device(n.Offer.Device) }},
		{Head: "vram", Cell: func(n wire.NodeInfo) string { return humanize.Size(n.Offer.Device.VRAM) }},
		{Head: "ask/h", Money: true, Cell: func(n wire.NodeInfo) string { return humanize.Credits(n.Offer.Ask) }},
		{Head: "rtt", Cell: func(n wire.NodeInfo) string {
			if n.RTT < 0 {
				return "unknown"
			}
			return fmt.Sprintf("%d ms", n.RTT)
		}},
		{Head: "slots", Cell: func(n wire.NodeInfo) string {
			return fmt.Sprintf("%d of %d", n.Offer.Leases, n.Offer.Slots)
		}},
		{Head: "reliability", Cell: func(n wire.NodeInfo) string { return Reliability(n.Q) }},
		{Head: "state", Cell: func(n wire.NodeInfo) string { return OfferState(n.Offer, reserve) }},
		{Head: "region", Cell: func(n wire.NodeInfo) string { return n.Offer.Region }},
		{Head: "speed", Cell: func(n wire.NodeInfo) string { return Speed(n.Offer) }, Wide: true},
		{Head: "missing isolation", Cell: func(n wire.NodeInfo) string {
			return strings.Join(n.Offer.Grade, ", ")
		}, Wide: true},
	}
}

// Device returns a device's model name, marked if it is simulated.
func Device(d record.Device) string {
	if d.Simulated {
		return d.Model + " (simulated)"
	}
	return d.Model
}

// Fit summarises how many nodes fit a job and why the others do not.
func Fit(a wire.Auction) string {
	s := fmt.Sprintf("%d of %d %s", a.Fit, a.Nodes, humanize.Plural(int(a.Nodes), "node"))
	var why []string
	for _, x := range a.Others {
		why = append(why, fmt.Sprintf("%d %s", x.N, x.Why))
	}
	if len(why) > 0 {
		s += " (" + strings.Join(why, " · ") + ")"
	}
	return s
}

// IsRefuted reports whether a job is a durable service that its gateway has ended because it failed a check.
func IsRefuted(i wire.JobInfo) bool {
	return i.Terms.IsDurable() && i.Err != nil && i.Err.Code == wire.Unverified
}

// TaskState returns a task's state or, if the task has failed or was stopped, how it has ended.
func TaskState(t wire.TaskInfo, jobIsStopped bool) string {
	const stopped = "stopped"
	if t.State == "cancelled" && jobIsStopped && t.Node != (record.NodeID{}) {
		return stopped // A service that is stopped in its sleep has no receipt.
	}
	if t.Receipt == nil || t.State != "done" && t.State != "failed" {
		return t.State
	}
	switch r := t.Receipt.Value; {
	case r.End == record.Exited && r.Exit == 0 || !r.End.Paid():
		return t.State
	case r.End == record.Cancelled && jobIsStopped:
		return stopped
	case r.End == record.Exited:
		return fmt.Sprintf("exit code %d", r.Exit)
	default:
		return r.End.String()
	}
}

// JobState returns a job's state as one word.
func JobState(i wire.JobInfo) string {
	isReplica := i.Labels["serve"] != "" && i.Labels["model"] != ""
	switch {
	case i.IsAsleep():
		return wire.Asleep
	case i.Ended == 0 && i.Running+i.Done+i.Failed == 0:
		return "waiting"
	case i.Ended == 0:
		return "running"
	case IsRefuted(i):
		return "failed"
	case i.Reason == record.Expired && i.Terms.IsDurable() && i.Ended-i.Created >= i.Terms.Retention:
		return "expired" // It has slept for its whole retention.
	case i.Reason == record.ByTenant && isReplica && (i.Served != nil || i.Spent > 0):
		return "done" // A model's replica has no other way to end than to be cancelled.
	case i.Stopped():
		return "done"
	case i.Reason == record.ByTenant && i.Err != nil && i.Err.Code == wire.Internal: // The gateway has lost its data.
		return "failed"
	case i.Reason == record.ByTenant:
		return "cancelled"
	case i.Reason == record.Expired && i.Ended < i.Terms.Expires: // The gateway found that no node could ever run it.
		return "refused"
	case i.Reason == record.Expired:
		return "expired"
	case i.Reason != record.Finished || i.Failed > 0 || i.Err != nil:
		return "failed"
	}
	return "done"
}
