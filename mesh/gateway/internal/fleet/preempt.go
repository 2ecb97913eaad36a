package fleet

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/market"
)

const (
	// closingNotice is how long before the end of its window a run gets a preemption notice, in ms.
	closingNotice = 32_000
	// closingMargin is how long before the end of its window a run must have exited, in ms.
	closingMargin = 2_000
)

// A Notice tells a run to stop within a period.
type Notice struct {
	Lease  record.Ref
	Period record.Millis
}

// Preempt selects two kinds of runs: those whose availability window is about to close, and those that waiting tasks
// should replace.
func (f *Service) Preempt(runs []market.Run) (notices []Notice) {
	for i, r := range runs {
		if left := f.timeLeft(r); left > 0 && left <= closingNotice && !r.Leaving && r.Preempted < r.Most {
			runs[i].Leaving = true
			notices = append(notices, Notice{r.Lease, max(left-closingMargin, 1)})
		}
	}
	f.withBook(func(b *market.Book) {
		for i, r := range runs {
			runs[i].ByOwner = f.owners.Of(r.Node) == f.owners.Account(r.Tenant)
		}
		runs = b.Preempt(f.env.Now(), runs)
	})
	for _, r := range runs {
		notices = append(notices, Notice{r.Lease, r.NoticeIn(f.env.Params())})
	}
	return notices
}

// timeLeft returns the time until a run's availability window closes, or a negative value if the run should not be
// preempted. A run without a snapshot is normally not preempted, because stopping early would save none of its work.
// At the end of a reservation it is preempted anyway, because an overrun would count against the node.
func (f *Service) timeLeft(r market.Run) record.Millis {
	now := f.env.Now()
	var until record.Millis
	if r.Devices.Has(0) { // A reservation books the first device.
		until = f.reservations.HeldUntil(r.Node, now)
	}
	if until == 0 && r.Saved {
		f.withBook(func(b *market.Book) { until = b.ClosingOn(now, r.Node, r.Devices) })
	}
	return until - now
}
