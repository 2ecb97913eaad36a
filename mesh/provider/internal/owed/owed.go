// Package owed keeps the data and the disk space that a provider needs to deliver its ended leases.
//
// A lease that has ended may be drawn, or selected for a check. The provider must then deliver evidence: the outputs,
// and states that it reproduces by running the task again from a snapshot.
//
// The package lists each lease in a file that survives a restart. A Table is safe for concurrent use, and calls only
// the blob store under its lock, so a caller may hold any other.
package owed

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
)

// MaxAge is the longest that a lease is listed. It is the time allowed for a delivery, which counts from the
// settlement, plus a day for the settlement itself.
const MaxAge = record.DeliveryPeriod + 86_400_000

// A lease's snapshots may take at most 1/snapshotShare of the spare disk space. They only save recomputation, and must
// not crowd out other tasks.
const snapshotShare = 4

// Blobs is what a Table needs from the node's store.
type Blobs interface {
	Size(record.Ref) (int64, bool)
	Capacity() int64
	Usage() (used, kept int64)
	Hold(...record.Ref) (release func()) // The function may be called more than once.
	PinAll(until record.Millis, refs ...record.Ref) error
	Keep(name string, refs ...record.Ref) error
	Discard(...record.Ref)
}

// A Lease describes what the delivery of an ended lease needs.
type Lease struct {
	Ref       record.Ref      `cbor:"1,keyasint"`
	Job       record.Ref      `cbor:"2,keyasint"`
	Gateways  []record.NodeID `cbor:"3,keyasint"` // the nodes that may download the blobs
	Ended     record.Millis   `cbor:"4,keyasint"`
	Outputs   []record.Ref    `cbor:"5,keyasint,omitempty"` // includes the manifest
	Snapshots []record.Ref    `cbor:"6,keyasint,omitempty"` // oldest first
	// Inputs and State are the disk space for reproducing a state, in bytes: the inputs that must be downloaded again,
	// and the state that is written.
	Inputs uint64 `cbor:"7,keyasint,omitempty"`
	State  uint64 `cbor:"8,keyasint,omitempty"`
	// Requests lists a durable service's large requests. They are held, and not pinned, so that they go with the entry.
	Requests []record.Ref `cbor:"9,keyasint,omitempty"`
}

type entry struct {
	Lease
	release func() // ends the hold on the snapshots
	discard func() // deletes the requests
}

// A Table lists the leases that may still have to be delivered.
type Table struct {
	dir   string
	blobs Blobs

	writing sync.Mutex // orders the changes of the files, which no reader waits for
	mu      sync.Mutex
	entries map[record.Ref]entry
}

// Open returns a table with the leases in dir. If dir is empty, they are kept only in memory.
func Open(dir string, blobs Blobs, log *slog.Logger) (*Table, error) {
	t := &Table{dir: dir, blobs: blobs, entries: map[record.Ref]entry{}}
	if dir == "" {
		return t, nil
	}
	files, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return t, nil
	}
	for _, f := range files {
		var l Lease
		b, err := os.ReadFile(filepath.Join(dir, f.Name()))
		if err == nil {
			err = record.Decode(b, &l)
		}
		if err != nil {
			log.Warn("cannot read what an undelivered lease needs", "file", f.Name(), "err", err)
		} else if l.Ref.String() == f.Name() {
			t.entries[l.Ref] = entry{l, blobs.Hold(l.Snapshots...), t.holdRequests(l)}
		}
	}
	return t, err
}

// Keep lists a lease, or adds outputs or snapshots to one that has none. The lease is listed in memory even after an
// error. Outputs are pinned for MaxAge at once, because the node may be switched off before it learns of a draw.
func (t *Table) Keep(l Lease) (err error) {
	t.writing.Lock()
	defer t.writing.Unlock()
	l, changed := t.merge(l)
	if changed && len(l.Outputs) > 0 {
		err = t.blobs.PinAll(l.Ended+MaxAge, l.Outputs...)
	}
	if !changed || t.dir == "" {
		return err
	}
	return errors.Join(err, t.write(l), t.keepRequests(l.Ref, l.Requests))
}

// keepRequests protects a lease's large requests while the node is off, because nothing could reproduce them.
func (t *Table) keepRequests(lease record.Ref, requests []record.Ref) error {
	return t.blobs.Keep("requests-"+lease.String(), requests...)
}

// merge adds what l lists to the lease's entry, and holds the blobs that are new. It returns the merged lease, and
// whether anything has changed.
func (t *Table) merge(l Lease) (_ Lease, changed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, known := t.entries[l.Ref]
	if !known {
		e = entry{Lease{Ref: l.Ref, Job: l.Job, Gateways: l.Gateways, Ended: l.Ended}, func() {}, func() {}}
	}
	if len(e.Outputs) == 0 && len(l.Outputs) > 0 {
		e.Outputs = l.Outputs
		changed = true
	}
	if len(l.Requests) > len(e.Requests) {
		defer e.discard()
		e.Requests, e.discard = l.Requests, t.holdRequests(l)
		changed = true
	}
	if e.State == 0 && l.State > 0 {
		e.Inputs, e.State = l.Inputs, l.State
		e.Snapshots = t.thinLocked(l)
		e.release = t.blobs.Hold(e.Snapshots...)
		changed = true
	}
	if changed {
		t.entries[l.Ref] = e
	}
	return e.Lease, changed
}

func (t *Table) holdRequests(l Lease) (discard func()) {
	release := t.blobs.Hold(l.Requests...)
	t.blobs.Discard(l.Requests...)
	return release
}

// thinLocked returns as many of a lease's stored snapshots as may be held, evenly spaced and ending with the newest.
func (t *Table) thinLocked(l Lease) (kept []record.Ref) {
	stored := slices.DeleteFunc(slices.Clone(l.Snapshots), func(ref record.Ref) bool {
		_, here := t.blobs.Size(ref)
		return !here
	})
	_, pinned := t.blobs.Usage()
	_, others := t.roomLocked()
	spare := max(t.blobs.Capacity()-pinned-int64(others+l.Inputs+l.State), 0)
	n := int(min(uint64(len(stored)), uint64(spare)/snapshotShare/l.State))
	for i := range n {
		kept = append(kept, stored[(i+1)*len(stored)/n-1])
	}
	return kept
}

func (t *Table) write(l Lease) error {
	b, err := record.Encode(l)
	if err = errors.Join(err, os.MkdirAll(t.dir, 0o700)); err != nil {
		return err
	}
	return atomicfile.WriteFile(filepath.Join(t.dir, l.Ref.String()), b)
}

// Drop releases a lease that needs no delivery.
func (t *Table) Drop(lease record.Ref) {
	t.writing.Lock()
	defer t.writing.Unlock()
	if t.dir != "" && t.keepRequests(lease, nil) == nil {
		_ = os.Remove(filepath.Join(t.dir, lease.String())) // A file that stays is dropped again after a restart.
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if e, known := t.entries[lease]; known {
		e.release()
		e.discard()
		delete(t.entries, lease)
	}
}

// List returns the leases in no order.
func (t *Table) List() (list []Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range t.entries {
		list = append(list, e.Lease)
	}
	return list
}

// Room returns the disk space that new tasks must leave free for deliveries: the bytes of each job's inputs, and the
// total bytes of all states.
func (t *Table) Room() (inputs map[record.Ref]uint64, states uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.roomLocked()
}

func (t *Table) roomLocked() (inputs map[record.Ref]uint64, states uint64) {
	inputs = map[record.Ref]uint64{}
	for _, e := range t.entries {
		inputs[e.Job] = max(inputs[e.Job], e.Inputs)
		states += e.State * uint64(len(e.Snapshots)+1)
	}
	return inputs, states
}

// MayRead reports whether a blob belongs to a listed lease of which the peer is a gateway.
func (t *Table) MayRead(peer record.NodeID, ref record.Ref) bool {
	return slices.ContainsFunc(t.List(), func(l Lease) bool {
		return slices.Contains(l.Gateways, peer) && slices.Contains(slices.Concat(l.Outputs, l.Snapshots, l.Requests), ref)
	})
}

// HasOutputsOf reports whether a job's gateways may still need outputs that only this node has.
func (t *Table) HasOutputsOf(job record.Ref) bool {
	return slices.ContainsFunc(t.List(), func(l Lease) bool { return l.Job == job && len(l.Outputs) > 0 })
}

// MakeRoom releases the snapshots of all leases for eviction, if the store would otherwise have no room to reproduce
// the given lease's state. That happens if the owner has lowered the disk limit, or tasks that were already running
// have left large outputs.
func (t *Table) MakeRoom(lease record.Ref) {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, pinned := t.blobs.Usage()
	_, states := t.roomLocked()
	if pinned+int64(states+t.entries[lease].Inputs) <= t.blobs.Capacity() {
		return
	}
	for _, e := range t.entries {
		e.release()
	}
}
