package ledger

import (
	"bytes"
	"fmt"
	"iter"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// A verifiedEntry is the result of checking an entry's signatures: either the decoded entry or an error.
type verifiedEntry struct {
	entry record.Signed[record.Entry]
	err   error
}

// verifyBatch decodes a batch and verifies its signatures, with one chunk of entries per core. The chunks are made as
// large as possible because verifying many signatures together costs a third as much as verifying them one by one.
func verifyBatch(batch []record.Raw, skipCache bool) []verifiedEntry {
	parts := min(runtime.GOMAXPROCS(0), len(batch)/4+1)
	o := startVerifier(batch, (len(batch)+parts-1)/parts, skipCache)
	for o.verifyNext() {
	}
	o.workers.Wait()
	return o.out
}

// A parallelVerifier decodes and verifies a batch in chunks on several cores. The consumer can use the first entries
// before the last ones are verified.
type parallelVerifier struct {
	batch     []record.Raw
	out       []verifiedEntry
	size      int // entries per chunk
	skipCache bool
	claimed   atomic.Int64    // number of chunks claimed so far
	done      []chan struct{} // one per chunk, closed when the chunk is verified
	workers   sync.WaitGroup
}

// startVerifier starts the workers and verifies one chunk itself before returning. The caller must not modify batch
// until the workers have finished.
func startVerifier(batch []record.Raw, size int, skipCache bool) *parallelVerifier {
	o := &parallelVerifier{batch: batch, out: make([]verifiedEntry, len(batch)), size: size, skipCache: skipCache}
	for range slices.Chunk(batch, max(size, 1)) {
		o.done = append(o.done, make(chan struct{}))
	}
	for range min(runtime.GOMAXPROCS(0), len(o.done)) - 1 {
		o.workers.Go(func() {
			for o.verifyNext() {
			}
		})
	}
	o.verifyNext()
	return o
}

// verifyNext verifies the next unclaimed chunk and reports whether there was one.
func (o *parallelVerifier) verifyNext() bool {
	p := int(o.claimed.Add(1)) - 1
	if p >= len(o.done) {
		return false
	}
	from, to := p*o.size, min((p+1)*o.size, len(o.batch))
	verifyChunk(o.batch[from:to], o.out[from:to], o.skipCache)
	close(o.done[p])
	return true
}

// entries yields the verified entries in order. If the next chunk is not ready, the calling goroutine verifies later
// chunks instead of waiting idly.
func (o *parallelVerifier) entries() iter.Seq[verifiedEntry] {
	return func(yield func(verifiedEntry) bool) {
		for p, done := range o.done {
			for !closed(done) && o.verifyNext() {
			}
			<-done
			for _, e := range o.out[p*o.size : min((p+1)*o.size, len(o.out))] {
				if !yield(e) {
					return
				}
			}
		}
	}
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func verifyChunk(batch []record.Raw, out []verifiedEntry, skipCache bool) {
	own := make([]record.Raw, len(batch))
	for i, raw := range batch {
		own[i] = bytes.Clone(raw[:min(len(raw), MaxEntry+1)])
	}
	entries, errs := openEntries(own, skipCache)
	for i := range out {
		out[i] = verifiedEntry{entries[i], errs[i]}
	}
}

// openEntries is like record.OpenEntries but also rejects entries larger than MaxEntry.
func openEntries(batch []record.Raw, skipCache bool) ([]record.Signed[record.Entry], []error) {
	fit := slices.Clone(batch)
	for i, raw := range batch {
		if len(raw) > MaxEntry {
			fit[i] = nil
		}
	}
	entries, errs := record.OpenEntries(fit, skipCache)
	for i, raw := range batch {
		if len(raw) > MaxEntry {
			errs[i] = fmt.Errorf("%w: more than %d bytes", account.ErrEntry, MaxEntry)
		}
	}
	return entries, errs
}
