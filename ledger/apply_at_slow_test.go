//go:build slow

package ledger_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"idlemesh/ledger"
)

// TestReplaceCrash simulates a power failure at each file write of Replace. The ledger must reopen with either its
// old or its new contents.
//
// Slow: This campaign reopens the ledger after each simulated crash.
func TestReplaceCrash(t *testing.T) {
	w := newFixture()
	long := w.open(t, vfs.NewMem())
	mem := vfs.NewCrashableMem()
	var (
		mu    sync.Mutex
		on    bool
		ops   int
		sizes = map[uint64]int{}
	)
	rng := rand.New(rand.NewPCG(1, 2))
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsRead {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		if !on {
			return nil
		}
		ops++
		for _, kept := range unsyncedShares(0, 50, 50, 50, 100) {
			l, err := ledger.Open("mesh", w.mesh, w.keeper,
				w.config(mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: kept, RNG: rng})))
			if err != nil {
				t.Errorf("at %s: %v", op.Path, err)
				continue
			}
			sizes[l.UnsignedHead().Size]++
			if _, err := l.Verify(t.Context(), nil); err != nil {
				t.Errorf("at %s: %v", op.Path, err)
			}
			if err := l.Close(); err != nil {
				t.Error(err)
			}
		}
		return nil
	}))
	l := w.open(t, fs)
	for i := range 12 {
		raw := w.deposit(1)
		applyAt(t, long, uint64(i+1), 5000, raw)
		if i < 4 {
			applyAt(t, l, uint64(i+1), 5000, raw)
		}
	}
	from := copyOf(t, long, mem)
	mu.Lock()
	on = true
	mu.Unlock()
	if err := l.Replace(from, long.Head()); err != nil {
		t.Fatal(err)
	}
	mu.Lock()
	on = false
	mu.Unlock()
	if l.Head().Root != long.Head().Root || l.RaftIndex() != 12 {
		t.Errorf("now %+v at %d", l.Head(), l.RaftIndex())
	}
	if len(sizes) != 2 || sizes[4] == 0 || sizes[12] == 0 || ops < 10 {
		t.Errorf("%d crash points gave ledger sizes %s, want both 4 and 12", ops, fmt.Sprint(sizes))
	}
	applyAt(t, l, 13, 6000, w.deposit(1))
}
