package badge

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// TestValidity is how long the result of a test counts, in milliseconds.
const TestValidity record.Millis = 7 * day

// A Test is the latest result for one claim, with its ledger time.
type Test struct {
	record.ClaimTest
	At record.Millis `json:"unix_ms"`
}

// Valid reports whether there is a result that still counts at the given time.
func (t Test) Valid(now record.Millis) bool { return t.At != 0 && now-t.At < TestValidity }

func (n *node) findTest(device uint8, c record.Claim) (int, bool) {
	return slices.BinarySearchFunc(n.Tests, c, func(t Test, c record.Claim) int {
		return cmp.Or(cmp.Compare(t.Device, device), cmp.Compare(t.Claim, c))
	})
}

// Test returns the latest result for a claim about a node's device, or the zero Test if there is none.
func (b *Book) Test(id record.NodeID, device int, c record.Claim) Test {
	if n := b.Nodes[id]; n != nil {
		if i, found := n.findTest(uint8(device), c); found {
			return n.Tests[i]
		}
	}
	return Test{}
}

// Seller returns the one key that may sell the device whose UUID has the given hash, or zero if there is none.
func (b *Book) Seller(uuid record.Ref) record.NodeID { return b.Sellers[uuid] }

func (b *Book) addObservation(at record.Millis, o record.Observation) (changed []record.NodeID) {
	for _, u := range o.Uptime {
		b.seen(u.Node, at).Uptime.add(o.Period, u.Longest())
		changed = append(changed, u.Node)
	}
	for _, x := range o.Tests {
		if x.Claim == record.ClaimUnique && x.Status == record.Consistent {
			changed = append(changed, b.Sellers[x.UUID])
			b.Sellers[x.UUID] = x.Node
		}
		b.seen(x.Node, at).addTest(Test{x, at})
		changed = append(changed, x.Node)
	}
	return changed
}

// addTest replaces a claim's result. A test of part of the memory does not replace a valid test of more.
func (n *node) addTest(t Test) {
	i, found := n.findTest(t.Device, t.Claim)
	if !found {
		n.Tests = slices.Insert(n.Tests, i, t)
		return
	}
	old := n.Tests[i]
	if t.Claim != record.ClaimMemory || t.Status != record.Consistent || old.Status != record.Consistent ||
		t.Shown >= old.Shown || !old.Valid(t.At) {
		n.Tests[i] = t
	}
}

// uptimePeriods is the number of periods in which uptime counts, which is 30 days.
const uptimePeriods = uint32(30 * day / record.UptimePeriod)

// uptime is a ring buffer of the minutes for which a node was for sale in each period.
type uptime struct {
	Last    uint32 // newest period
	Minutes [uptimePeriods]uint16
}

// add records a gateway's report. The longest report for a period counts, because a gateway may itself have been down.
func (u *uptime) add(period uint32, minutes uint16) {
	if period >= u.Last+uptimePeriods {
		*u = uptime{Last: period}
	}
	for u.Last < period {
		u.Last++
		u.Minutes[u.Last%uptimePeriods] = 0
	}
	at := &u.Minutes[period%uptimePeriods]
	if period+uptimePeriods > u.Last {
		*at = max(*at, minutes)
	}
}

// hours returns the uptime in the 30 days before the running period.
func (u *uptime) hours(now record.Millis) uint64 {
	var sum uint64
	for age := range min(uptimePeriods, u.Last) {
		if period := u.Last - age; period+uptimePeriods >= record.PeriodOf(now) {
			sum += uint64(u.Minutes[period%uptimePeriods])
		}
	}
	return sum / 60
}
