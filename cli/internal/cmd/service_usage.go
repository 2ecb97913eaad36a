package cmd

import (
	"context"
	"slices"

	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// A meteredRun is what one provider has billed for a task: in its last receipt, or in all leases of a durable service.
type meteredRun struct {
	provider record.NodeID
	device   record.Device
	rate     record.Amount
	meter    string
	work     record.Work
	fuel     uint64
	wall     uint64 // in ms
	rented   uint64 // ms of waiting that paid rent
	// paysWork is set if some receipt was priced by its work, and not by the rent for its waiting time.
	paysWork bool
}

// add adds the usage of a receipt.
func (m *meteredRun) add(u record.Usage) {
	m.work += u.Work
	m.fuel += u.Fuel
	m.wall += u.Wall
	if u.PaysRent() {
		m.rented += u.Idle
	} else if u.Work > 0 {
		m.paysWork = true
	}
}

func newMeteredRun(r record.Signed[record.Receipt], rate record.Amount) meteredRun {
	return meteredRun{provider: r.By(), device: r.Value.Device, rate: rate, meter: r.Value.Usage.Meter.String()}
}

// serviceRuns sums up a durable service's leases from the ledger, because its last receipt covers only one of them, and
// a service that ends in its sleep has none. It returns nil for any other job.
func serviceRuns(ctx context.Context, cl *client.Client, info wire.JobInfo) ([]meteredRun, error) {
	if !info.Terms.IsDurable() {
		return nil, nil
	}
	var runs []meteredRun
	rates := map[record.Ref]record.Amount{} // of open leases
	for e, err := range cl.Entries(ctx, wire.QueryRequest{Job: info.Job}) {
		if err != nil {
			return nil, err
		}
		if l := e.Value.Lease; l != nil {
			rates[l.Ref()] = l.Value.Rate
		}
		if s := e.Value.Settle; s != nil && s.Receipt.Value.Billed(record.LevelTeam) {
			runs = addLease(runs, s.Receipt, rates[s.Receipt.Value.Lease])
			delete(rates, s.Receipt.Value.Lease)
		}
	}
	return runs, nil
}

// addLease adds a receipt to the run that has its provider and its rate, or to a new one.
func addLease(runs []meteredRun, r record.Signed[record.Receipt], rate record.Amount) []meteredRun {
	i := slices.IndexFunc(runs, func(m meteredRun) bool {
		return m.provider == r.By() && m.rate == rate && m.device.Model == r.Value.Device.Model
	})
	if i < 0 {
		i, runs = len(runs), append(runs, newMeteredRun(r, rate))
	}
	runs[i].add(r.Value.Usage)
	return runs
}

// meteredRuns returns what a job's bill consists of.
func (o outcome) meteredRuns() (runs []meteredRun) {
	if o.service != nil {
		return o.service
	}
	for _, x := range o.tasks {
		if x.Receipt == nil {
			continue
		}
		run := newMeteredRun(*x.Receipt, x.Rate)
		run.add(x.Receipt.Value.Usage)
		if before := x.Receipt.Value.Before; before != nil { // The price includes the task's earlier attempts.
			run.work += before.Work
			run.wall += before.Wall
		}
		runs = append(runs, run)
	}
	return runs
}

// serviceTotal returns the work, the fuel and the rented time of a durable service's leases.
func (o outcome) serviceTotal() (total meteredRun) {
	for _, run := range o.service {
		total.work += run.work
		total.fuel += run.fuel
		total.rented += run.rented
	}
	return total
}

// serviceBasis says what has set the prices of a durable service's leases.
func (o outcome) serviceBasis() string {
	switch {
	case o.serviceTotal().rented == 0:
		return ledgerview.ForWork
	case slices.ContainsFunc(o.service, func(run meteredRun) bool { return run.paysWork }):
		return ledgerview.ForWork + " and " + ledgerview.ForRent
	}
	return ledgerview.ForRent
}

// endsAtCheckpoint reports whether a job's outputs must come from its last checkpoints even without --latest. A stopped
// job has no other outputs, and neither has a durable service that has reached its time limit.
func endsAtCheckpoint(info wire.JobInfo) bool {
	return info.Stopped() || info.Terms.IsDurable() && info.Reason == record.Finished
}
