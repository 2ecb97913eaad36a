package ledgerview

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A Use names one member's use of one device in one month.
type Use struct {
	Month  string        `json:"month"` // such as 2027-01, in UTC
	Member record.NodeID `json:"account"`
	Owner  record.NodeID `json:"owner"` // the node's own account if it has no owner
	Node   record.NodeID `json:"node"`
	Device string        `json:"device"`
}

// A Usage sums up the attempts of a Use. An attempt counts in the month in which it has ended.
type Usage struct {
	Use
	Attempts int           `json:"attempts"`
	Time     record.Millis `json:"time_ms"` // by the receipts, or by the ledger for an attempt without one
	Work     record.Work   `json:"work"`    // metered, in nanoseconds of the reference GPU
}

// A UsageReader sums up who has used whose devices. It keeps its place in the ledger, so a later call reads only the
// new entries. The zero value is ready to use, and it is not safe for concurrent use.
type UsageReader struct {
	// Since and Until limit the times at which the counted attempts have ended. A zero Until means no limit.
	Since, Until record.Millis
	// Progress, if not nil, is called with the number of entries that have been read, and their total.
	Progress func(done, total uint64)

	next    uint64
	owners  account.Owners
	tenants map[record.Ref]record.NodeID // of open jobs
	running map[record.Ref]runningAttempt
	sums    map[Use]Usage
}

type runningAttempt struct {
	Use
	began     record.Millis
	isRenewal bool // The lease continues a durable service's attempt.
}

// Read returns the usage up to the ledger's head, by month and then with the longest time first.
func (u *UsageReader) Read(ctx context.Context, src Source) ([]Usage, error) {
	head, err := src.Head(ctx)
	if err != nil {
		return nil, err
	}
	for row, err := range Pages(ctx, src, wire.QueryRequest{From: u.next, Size: head.Size, Until: u.Until}) {
		if err != nil {
			return nil, err
		}
		e, err := row.Open(0)
		if err != nil {
			return nil, err
		}
		u.add(e.By(), row.Time, e.Value)
		u.next = row.Index + 1
		if u.Progress != nil {
			u.Progress(u.next, head.Size)
		}
	}
	return slices.SortedFunc(maps.Values(u.sums), func(x, y Usage) int {
		return cmp.Or(cmp.Compare(x.Month, y.Month), cmp.Compare(y.Time, x.Time), bytes.Compare(x.Member[:], y.Member[:]),
			bytes.Compare(x.Node[:], y.Node[:]), bytes.Compare(x.Owner[:], y.Owner[:]), cmp.Compare(x.Device, y.Device))
	}), nil
}

// add applies one ledger entry. It tracks each job's tenant and each running lease, and counts a lease when it ends.
func (u *UsageReader) add(by record.NodeID, at record.Millis, e record.Entry) {
	if u.sums == nil {
		u.tenants = map[record.Ref]record.NodeID{}
		u.running = map[record.Ref]runningAttempt{}
		u.sums = map[Use]Usage{}
	}
	u.owners.Apply(by, at, e)
	switch {
	case e.Job != nil:
		u.tenants[e.Job.Ref()] = e.Job.By()
	case e.Lease != nil:
		u.running[e.Lease.Ref()] = runningAttempt{u.useOf(e.Lease.Value), at, e.Lease.Value.Renews != record.Ref{}}
	case e.Settle != nil:
		r := e.Settle.Receipt.Value
		u.end(r.Lease, at, record.Millis(r.Usage.Wall), r.Usage.Work)
		if e.Settle.Last {
			delete(u.tenants, r.Job)
		}
	case e.Cut != nil:
		u.end(e.Cut.Lease, at, max(at-u.running[e.Cut.Lease].began, 0), 0)
	case e.Close != nil:
		delete(u.tenants, e.Close.Job)
	}
}

// useOf returns the tenant, owner and device of a lease. It resolves the accounts as they are when the lease begins, so
// that a node's past use stays with its former owner.
func (u *UsageReader) useOf(l record.Lease) Use {
	node := l.Bid.By()
	return Use{
		Member: u.owners.Account(u.tenants[l.Job]), Owner: cmp.Or(u.owners.Of(node), u.owners.Account(node)),
		Node: node, Device: term.Device(l.Bid.Value.Device),
	}
}

// end forgets a lease that has ended, and adds its time and work to the month in which it ended, unless that was before
// Since. A renewed lease does not count as another attempt.
func (u *UsageReader) end(lease record.Ref, at, took record.Millis, work record.Work) {
	use, isRenewal := u.running[lease].Use, u.running[lease].isRenewal
	delete(u.running, lease)
	if at < u.Since {
		return
	}
	use.Month = at.Time().UTC().Format("2006-01")
	sum := u.sums[use]
	if !isRenewal {
		sum.Attempts++
	}
	u.sums[use] = Usage{Use: use, Attempts: sum.Attempts, Time: sum.Time + took, Work: sum.Work + work}
}
