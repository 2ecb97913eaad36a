package alert

import (
	"context"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// These durations are in ms.
const (
	deliveriesEvery = 10 * 60_000    // between two looks at the ledger
	usualDelivery   = 3_600_000      // after which a delivery is reported as missing
	lastReminder    = 7 * 86_400_000 // before the deadline
)

type deliveryLedger interface {
	Undelivered(context.Context, record.NodeID) ([]wire.OpenDraw, error)
}

// checkDeliveries raises an alert when a node has owed the evidence for a task's check for an hour, and again a week
// before its deadline.
func (w *Watcher) checkDeliveries(ctx context.Context, m Mesh, now record.Millis) error {
	ledger, ok := m.(deliveryLedger)
	last := w.State.Deliveries
	if !ok || last <= now && now < last+deliveriesEvery {
		return nil
	}
	owed := map[record.NodeID][]wire.OpenDraw{}
	for _, id := range w.nodes() {
		list, err := ledger.Undelivered(ctx, id)
		if err != nil {
			return err
		}
		owed[id] = list
	}
	hasCome := func(at record.Millis) bool { return last < at && at <= now }
	isDue := func(d wire.OpenDraw) bool {
		return hasCome(d.Deadline-record.DeliveryPeriod+usualDelivery) || hasCome(d.Deadline-lastReminder)
	}
	for id, list := range owed {
		if slices.ContainsFunc(list, isDue) {
			w.raise(Undelivered, id, now,
				"node %s has %d undelivered %s; offer its device within %s%s · meshctl node status",
				id.Short(), len(list), humanize.Plural(len(list), "task"), humanize.Span(max(list[0].Deadline-now, 0)),
				w.priced(", or be fined"))
		}
	}
	w.State.Deliveries = now
	return nil
}
