package ledger_test

import (
	"bytes"
	"errors"
	"io"
	"iter"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// A leafLog is a log without rules.
type leafLog [][]byte

func newLeafLog(rng *rand.Rand, size int) (log leafLog) {
	for i := range size {
		entry := must(record.Encode(bytes.Repeat([]byte{byte(rng.Uint32())}, rng.IntN(6000))))
		log = append(log, must(record.Encode(record.Leaf{Time: record.Millis(i + 1), Entry: entry})))
	}
	return log
}

func (log leafLog) head() tree.Head {
	var edge tree.CompactRange
	for i, leaf := range log {
		edge.Add(uint64(i), leaf)
	}
	return tree.Head{Size: uint64(len(log)), Root: edge.Root()}
}

// from yields the leaves from an index on, and then fails.
func (log leafLog) from(index uint64) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for _, leaf := range log[min(int(index), len(log)):] {
			if !yield(leaf, nil) {
				return
			}
		}
		yield(nil, io.ErrClosedPipe)
	}
}

// Whatever fails in between, a copy holds exactly the log of the last head that it has accepted.
func TestCopyHoldsItsLastHead(t *testing.T) {
	rng, dir := rand.New(rand.NewPCG(1, 2)), t.TempDir()
	log, other := newLeafLog(rng, 200), newLeafLog(rng, 200)
	c := must(ledger.OpenCopy(dir))
	defer func() { c.Close() }()
	must(0, c.Extend(log[:5].head(), log.from(0)))
	for size := 5; size < len(log); {
		next := min(size+2+rng.IntN(8), len(log))
		var got, want error
		switch rng.IntN(6) {
		case 0:
			got, want = c.Extend(log[:next].head(), log[:next-1].from(c.Size())), io.ErrClosedPipe
		case 1:
			fork := other[:1+rng.IntN(next)]
			got, want = c.Extend(fork.head(), fork.from(c.Size())), ledger.ErrDiverged
		case 2:
			got = c.Extend(log[:rng.IntN(size+1)].head(), nil)
		case 3:
			must(0, c.Close())
			c = must(ledger.OpenCopy(dir))
		default:
			got, size = c.Extend(log[:next].head(), log.from(c.Size())), next
		}
		head := must(ledger.CopyHead(dir))
		if !errors.Is(got, want) || head != log[:size].head() || c.Size() != head.Size {
			t.Fatalf("at %d entries: %v, want %v; the head has %d", size, got, want, head.Size)
		}
		for row, err := range ledger.ReadCopy(dir, head.Size) {
			if err != nil || !bytes.Equal(row.Leaf, log[row.Index]) {
				t.Fatalf("entry %d of %d differs: %v", row.Index, size, err)
			}
		}
	}
}

func TestDamagedCopyIsRefused(t *testing.T) {
	rng, dir := rand.New(rand.NewPCG(3, 4)), t.TempDir()
	log, c := newLeafLog(rng, 5), must(ledger.OpenCopy(dir))
	must(0, errors.Join(c.Extend(log.head(), log.from(0)), c.Close()))
	path := filepath.Join(dir, "leaves")
	whole := must(os.ReadFile(path))
	for trial := range 100 {
		damaged, at := bytes.Clone(whole), rng.IntN(len(whole))
		if trial < 8 {
			at = trial // These bytes give the first leaf's length.
		}
		damaged[at] ^= 1 << rng.IntN(8)
		if trial%4 == 3 {
			damaged = whole[:at]
		}
		must(0, os.WriteFile(path, damaged, 0o600))
		if _, err := ledger.OpenCopy(dir); !errors.Is(err, ledger.ErrCorrupt) {
			t.Fatalf("damage at byte %d: %v", at, err)
		}
	}
}
