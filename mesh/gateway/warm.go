package gateway

import (
	"maps"
	"slices"
	"sync"

	"idlemesh/ledger/record"
)

const (
	// warmTTL is how long a provider is assumed to keep a public input in its cache after a lease has used it, in ms.
	warmTTL = day
	// maxWarmCopies limits the copies that the gateway remembers.
	maxWarmCopies = 1 << 18
)

// A warmTable records which providers have downloaded which public inputs. It never holds a private input, because
// what it holds changes awards and therefore shows in the public auction records.
type warmTable struct {
	mu     sync.Mutex
	copies map[record.Ref]map[record.NodeID]record.Millis // expiry times
	n      int
}

// publicBlobs returns the sizes of a body's public blobs.
func publicBlobs(body record.Body) (sizes map[record.Ref]uint64) {
	for _, b := range body.Blobs() {
		if b.Public() && b.Size > 0 {
			if sizes == nil {
				sizes = map[record.Ref]uint64{}
			}
			sizes[b.Ref] = b.Size
		}
	}
	return sizes
}

// add records that a provider has all inputs of a body.
func (w *warmTable) add(id record.NodeID, body record.Body, now record.Millis) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for ref := range publicBlobs(body) {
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
		if w.n += len(nodes); len(nodes) == 0 {
			delete(w.copies, ref)
		}
	}
}

// held returns how many bytes of a body's public inputs each provider has.
func (w *warmTable) held(body record.Body) (bytes map[record.NodeID]uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for ref, size := range publicBlobs(body) {
		for id := range w.copies[ref] {
			if bytes == nil {
				bytes = map[record.NodeID]uint64{}
			}
			bytes[id] += size
		}
	}
	return bytes
}

// warmBytesLocked returns how many bytes of a job's public inputs each provider has. It returns nil below LevelFailover,
// where a reader of the auction records may be too old to decode the result.
func (g *Gateway) warmBytesLocked(j *job) map[record.NodeID]uint64 {
	if g.level() < record.LevelFailover {
		return nil
	}
	return g.warm.held(j.body)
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
