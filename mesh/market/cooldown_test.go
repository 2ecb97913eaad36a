package market

import (
	"testing"

	"idlemesh/ledger/record"
)

func TestCoolDownGrowsUntilALeaseIsCompleted(t *testing.T) {
	const minute = 60_000
	b, id, now, leases := NewBook(record.DefaultParams(), 0), record.NodeID{1}, record.Millis(1e12), byte(0)
	end := func(lost bool) {
		leases++
		b.Leased(now, record.Ref{leases}, id, Task{Shard: uint32(leases)})
		b.Ended(now, record.Ref{leases}, lost)
	}
	wantCoolDown := func(period record.Millis) {
		t.Helper()
		if period > 0 && len(b.CoolingDown(now+period-1)) != 1 || len(b.CoolingDown(now+period)) != 0 {
			t.Fatalf("after %d leases the streak is %+v, want a cool-down of %d ms", leases, b.streaks[id], period)
		}
		now += period
	}
	end(true)
	end(true)
	wantCoolDown(0)
	end(true)
	wantCoolDown(minute)
	for _, minutes := range []record.Millis{2, 4, 8, 16, 32, 60, 60} {
		end(true)
		end(true) // A loss within the cool-down does not lengthen it.
		wantCoolDown(minutes * minute)
	}
	end(false)
	end(true)
	wantCoolDown(0)
}
