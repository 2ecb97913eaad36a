package fleet

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

const (
	// warmTTL is how long a provider is assumed to keep a public input in its cache after a lease has used it, in ms.
	warmTTL = env.Day
	// maxWarmCopies limits the copies that the gateway remembers.
	maxWarmCopies = 1 << 18
	// maxWarmListed limits the providers that WarmCopies returns.
	maxWarmListed = 16
)

// A warmTable records which providers have downloaded which public inputs. It never holds a private input, because
// what it holds changes awards and therefore shows in the public auction records.
type warmTable struct {
	mu     sync.Mutex
	copies map[record.Ref]map[record.NodeID]record.Millis // expiry times
	n      int
}

// publicBlobs returns the sizes of the public blobs in a list.
func publicBlobs(list []record.Blob) (sizes map[record.Ref]uint64) {
	for _, b := range list {
		if b.Public() && b.Size > 0 {
			if sizes == nil {
				sizes = map[record.Ref]uint64{}
			}
			sizes[b.Ref] = b.Size
		}
	}
	return sizes
}

// add records that a provider has the blobs.
func (w *warmTable) add(id record.NodeID, blobs []record.Blob, now record.Millis) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for ref := range publicBlobs(blobs) {
		if _, known := w.copies[ref][id]; !known {
			if w.n == maxWarmCopies {
				continue
			}
			w.n++
		}
		if w.copies == nil {
			w.copies = map[record.Ref]map[record.NodeID]record.Millis{}
		}
		if w.copies[ref] == nil {
			w.copies[ref] = map[record.NodeID]record.Millis{}
		}
		w.copies[ref][id] = now + warmTTL
	}
}

func (w *warmTable) expire(now record.Millis) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.n = 0
	for ref, nodes := range w.copies {
		maps.DeleteFunc(nodes, func(_ record.NodeID, until record.Millis) bool { return until < now })
		w.n += len(nodes)
		if len(nodes) == 0 {
			delete(w.copies, ref)
		}
	}
}

// held returns how many bytes of the public blobs each provider has.
func (w *warmTable) held(blobs []record.Blob) (bytes map[record.NodeID]uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for ref, size := range publicBlobs(blobs) {
		for id := range w.copies[ref] {
			if bytes == nil {
				bytes = map[record.NodeID]uint64{}
			}
			bytes[id] += size
		}
	}
	return bytes
}

// Staged records that a provider has downloaded all inputs of a job.
func (f *Service) Staged(provider record.NodeID, body record.Body) {
	f.warm.add(provider, body.Blobs(), f.env.Now())
}

// warmBytes returns how many bytes of a job's public inputs each provider has.
func (f *Service) warmBytes(body record.Body) map[record.NodeID]uint64 {
	return f.warm.held(body.Blobs())
}

// WarmCopies lists the providers that have downloaded some of the public blobs, those with the most bytes first.
func (f *Service) WarmCopies(blobs []record.Blob) (copies []wire.WarmCopy) {
	held := f.warm.held(blobs)
	f.mu.Lock()
	for id, n := range held {
		if o := f.offers[id]; o.Expires > f.env.Now() {
			copies = append(copies, wire.WarmCopy{Node: id, Device: o.Device, Bytes: n})
		}
	}
	f.mu.Unlock()
	slices.SortFunc(copies, func(a, b wire.WarmCopy) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), compareIDs(a.Node, b.Node))
	})
	return copies[:min(len(copies), maxWarmListed)]
}

// missingBytes returns how many more bytes each bidder must download than the best-placed one. The difference is used
// so that a job which no bidder has cached is auctioned like a job without inputs.
func missingBytes(held map[record.NodeID]uint64, bids map[bidKey]record.Signed[record.Bid]) map[record.NodeID]uint64 {
	if len(held) == 0 || len(bids) == 0 {
		return nil
	}
	missing := map[record.NodeID]uint64{}
	for k := range bids {
		missing[k.by] = held[k.by]
	}
	most := slices.Max(slices.Collect(maps.Values(missing)))
	for id, n := range missing {
		missing[id] = most - n
	}
	return missing
}

func compareIDs(a, b record.NodeID) int { return bytes.Compare(a[:], b[:]) }
