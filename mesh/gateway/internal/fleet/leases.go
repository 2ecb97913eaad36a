package fleet

import (
	"cmp"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/market"
)

// A program identifies one tenant's use of a module. It is the key of the run history.
type program struct {
	tenant record.NodeID
	module record.Ref
}

// maxPrograms limits the number of programs in the run history.
const maxPrograms = 1 << 16

// Forecast returns the past run times of a job's module, and how many bytes of its public inputs each provider has.
func (f *Service) Forecast(tenant record.NodeID, body record.Body) (market.RunHistory, map[record.NodeID]uint64) {
	warm := f.warmBytes(body)
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.runHistory[program{tenant, body.Module.Ref}], warm
}

// LeaseBegan counts a lease that this gateway supervises against its provider's slots. Another gateway's lease must not
// be reported here, because a failure of that gateway would leave the slot occupied forever.
func (f *Service) LeaseBegan(e follower.Entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.observeLocked(e)
}

// LeaseEnded updates a provider's slots and reputation with the Lease entry and the Settle or Cut entry of any
// gateway's lease. A settled run also adds its duration in ledger time to the run history.
func (f *Service) LeaseEnded(tenant record.NodeID, begin, end follower.Entry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.observeLocked(begin)
	f.observeLocked(end)
	if begin.Lease != nil {
		f.book.EndUse(end.Time, begin.Lease.Ref())
	}
	if end.Settle == nil || end.Settle.Receipt.Value.End == record.Saved {
		return
	}
	r, took := end.Settle.Receipt.Value, end.Time-begin.Time
	f.leaseTime = (7*cmp.Or(f.leaseTime, took) + took) / 8
	if len(f.runHistory) >= maxPrograms {
		clear(f.runHistory)
	}
	if r.Before == nil && (r.End == record.Exited && r.Exit == 0 || r.End == record.TimedOut) {
		p := program{tenant, r.Module}
		f.runHistory[p] = f.runHistory[p].After(took, r.Device.Speed)
	}
}

func (f *Service) observeLocked(e follower.Entry) {
	f.book.Observe(e.Time, e.Entry)
	f.entries = max(f.entries, e.Index+1)
}

// MarkSavable records that the tasks of a tenant's module can be snapshotted.
func (f *Service) MarkSavable(tenant record.NodeID, module record.Ref) {
	f.mu.Lock()
	defer f.mu.Unlock()
	past := f.runHistory[program{tenant, module}]
	past.Saves = true
	f.runHistory[program{tenant, module}] = past
}
