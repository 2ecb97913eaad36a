package ledger_test

import (
	"errors"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
)

// A history records the tree heads that a ledger has acknowledged.
type history struct {
	mu    sync.Mutex // needed because the ledger writes files from several goroutines
	roots map[uint64]record.Ref
	acked uint64
	last  func() // called before the ledger is closed, if set
}

func (h *history) ack(head record.Ref, size uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.roots[size], h.acked = head, size
}

// appendJobs appends n jobs to a new ledger in fs and records each acknowledged head in h. It stops at the first
// error.
func (w *fixture) appendJobs(fs vfs.FS, n int, h *history) error {
	c := w.config(fs)
	c.MemTable = 64 << 10 // A small memtable forces flushes during the run.
	l, err := ledger.Open("mesh", w.mesh, w.keeper, c)
	if err != nil {
		return err
	}
	batches := [][]record.Raw{{w.deposit(record.Credit)}}
	for range n {
		raws, _ := w.completeJob()
		batches = append(batches, raws[:1], raws[1:])
	}
	for _, b := range batches {
		outs, err := l.Apply(b)
		if err == nil {
			err = outs[len(outs)-1].Err
		}
		if err != nil {
			return errors.Join(err, l.Close())
		}
		h.ack(l.Head().Root, l.UnsignedHead().Size)
	}
	if h.last != nil {
		h.last()
	}
	return l.Close()
}

// checkRecovery reopens a ledger after a simulated crash. The ledger must contain all acknowledged entries, pass
// verification and accept a new entry.
func (w *fixture) checkRecovery(t *testing.T, fs vfs.FS, h *history, what string) {
	t.Helper()
	l, err := ledger.Open("mesh", w.mesh, w.keeper, w.config(fs))
	if err != nil {
		t.Errorf("%s: %d entries were acknowledged: %v", what, h.acked, err)
		return
	}
	defer l.Close()
	head := l.Head()
	if root, ok := h.roots[head.Size]; head.Size < h.acked || ok && root != head.Root {
		t.Errorf("%s: size %d where %d were acknowledged", what, head.Size, h.acked)
	}
	if _, err := l.Verify(t.Context(), nil); err != nil {
		t.Errorf("%s: %v", what, err)
	}
	mint := public(w.mint).ID()
	seq, err := l.NextSeq(mint, record.Ref{})
	if err != nil {
		t.Errorf("%s: %v", what, err)
	}
	next := must(record.Sign(w.mint,
		record.Entry{V: 1, Kind: record.TypeDeposit, Seq: seq, Idem: record.Ref{1}, Deposit: &record.Deposit{
			To: mint, Amount: 1, External: "after it",
		}}))
	apply(t, l, next.Raw())
}

// TestDiskError makes one file write fail with EIO or ENOSPC, at many points of a run. The append must return, and no
// acknowledged entry may be lost.
func TestDiskError(t *testing.T) {
	for _, cause := range []error{syscall.EIO, syscall.ENOSPC} {
		for at := 1; ; at += 1 + at/16 {
			w := newFixture()
			mem := vfs.NewCrashableMem()
			h := history{roots: map[uint64]record.Ref{}}
			ops := 0
			fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind.ReadOrWrite() == errorfs.OpIsRead {
					return nil
				}
				h.mu.Lock()
				defer h.mu.Unlock()
				if ops++; ops == at {
					return &os.PathError{Op: "write", Path: op.Path, Err: cause}
				}
				return nil
			}))
			err := w.appendJobs(fs, 6, &h)
			h.mu.Lock() // Lock, because a blocked write may still be retrying in the background.
			all := ops
			h.mu.Unlock()
			if all < at {
				break
			}
			if err != nil && !strings.Contains(err.Error(), cause.Error()) && !errors.Is(err, ledger.ErrFull) {
				t.Errorf("operation %d: error %v does not mention %v", at, err, cause)
			}
			left := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 0})
			if h.acked > 0 {
				w.checkRecovery(t, left, &h, "after an error of the disk")
			}
		}
	}
}
