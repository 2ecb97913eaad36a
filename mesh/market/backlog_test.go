package market

import (
	"encoding/binary"
	"testing"
	"time"

	"idlemesh/ledger/record"
)

type testBacklog struct {
	Backlog
	now  time.Time
	jobs uint64
}

func numbered(n uint64) (id [32]byte) {
	binary.BigEndian.PutUint64(id[:], n)
	return id
}

// fill submits a tenant's jobs until one is shed, with a least limit of 100.
func (b *testBacklog) fill(tenant uint64) (admitted int, _ Overload) {
	for ; ; admitted++ {
		if o := b.Admit(b.now, numbered(tenant), 100); o != nil {
			return admitted, *o
		}
		b.jobs++
		b.Add(numbered(b.jobs), numbered(tenant))
		b.Submitted(numbered(tenant))
	}
}

func TestBacklogShedsOnlyTenantsAtTheirShare(t *testing.T) {
	var b testBacklog
	for tenant, want := range []int{100, 50, 33, 25} {
		if n, o := b.fill(uint64(tenant)); n != want || o.Own != want || o.RetryAfter != maxRetryAfter {
			t.Errorf("tenant %d: %d jobs were admitted, want %d; then %+v", tenant, n, want, o)
		}
	}
	for tenant := range uint64(1000) {
		b.fill(tenant)
	}
	if n := len(b.waiting); n > 520 { // The shares form a harmonic series.
		t.Errorf("1,000 tenants have queued %d jobs", n)
	}
	for job := range b.jobs {
		b.Remove(numbered(job + 1))
	}
	if n, _ := b.fill(7); n != 100 || len(b.byTenant) != 1 || len(b.submitting) != 0 {
		t.Errorf("an emptied backlog admitted %d jobs, and knows %d tenants", n, len(b.byTenant))
	}
}

func TestBacklogLimitFollowsTheRateOfStarts(t *testing.T) {
	var b testBacklog
	for job := range uint64(6000) { // 50 jobs start each second.
		b.now = b.now.Add(20 * time.Millisecond)
		b.Add(numbered(1<<32+job), record.NodeID{})
		b.Start(b.now, numbered(1<<32+job))
	}
	if n, o := b.fill(1); n != 500 || o.RetryAfter != 2*time.Second {
		t.Errorf("%d jobs were admitted, want ten seconds' worth; then %+v", n, o)
	}
	b.now = b.now.Add(time.Minute)
	if n, _ := b.fill(2); n != 50 {
		t.Errorf("after a minute without starts, a second tenant queued %d jobs, want 50", n)
	}
}

func TestSubmissionsInProgressCountAsWaiting(t *testing.T) {
	var b testBacklog
	for range 100 {
		b.Admit(b.now, numbered(1), 100)
	}
	if b.Admit(b.now, numbered(1), 100) == nil || b.Admit(b.now, numbered(2), 100) != nil {
		t.Error("the submissions did not count against exactly their tenant")
	}
}

// Round-robin would give every second free slot to the tenant with the long tasks, which would soon hold them all.
func TestTenantsConvergeToEqualSlots(t *testing.T) {
	w, _ := newTestBook(t, 8)
	hog, modest := record.NodeID{1}, record.NodeID{2}
	enqueue := func(tenant record.NodeID, jobs int) {
		for i := range jobs {
			x := task()
			x.Job, x.Tenant = numbered(uint64(tenant[0])<<32+uint64(i)), tenant
			w.Enqueue(now, x)
		}
	}
	running := map[record.NodeID][]record.Entry{}
	place := func() {
		for _, s := range w.Next(now) {
			for _, a := range w.decide(s, w.bids(s)).Awards {
				lease := w.lease(a)
				w.Observe(now, lease)
				running[a.Task.Tenant] = append(running[a.Task.Tenant], lease)
			}
		}
	}
	finish := func(tenant record.NodeID) {
		w.Observe(now, w.settle(running[tenant][0], record.Exited))
		running[tenant] = running[tenant][1:]
		place()
	}
	enqueue(hog, 3000)
	place()
	enqueue(modest, 100)
	for round := range 8 {
		finish(hog)
		for range min(5, 5*len(running[modest])) {
			finish(modest)
		}
		if got, want := len(running[modest]), min(round+1, 4); got != want || len(running[hog]) != 8-want {
			t.Fatalf("round %d: the tenants hold %d and %d slots, want %d for the modest one",
				round, len(running[hog]), got, want)
		}
	}
}
