package quorum

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
)

// quorumHead holds the newest tree head that a quorum of keepers has signed.
type quorumHead struct {
	mu      sync.Mutex
	best    tree.Head
	changed chan struct{} // closed and replaced whenever a newer head is stored
}

func (h *quorumHead) init(l *ledger.Ledger) {
	h.changed = make(chan struct{})
	if l.Head().Size == 0 {
		h.best = l.Head()
	}
}

func (h *quorumHead) get() (tree.Head, <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.best, h.changed
}

func (h *quorumHead) set(head tree.Head) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.best = head
	close(h.changed)
	h.changed = make(chan struct{})
}

// signTimeout is how long to wait for the other keepers to sign a tree head.
const signTimeout = 3 * time.Second

// Head returns a tree head signed by a quorum of keepers. The head covers the current log if the keepers sign within
// signTimeout. Otherwise it is the latest signed head available.
func (m *Member) Head(ctx context.Context) tree.Head {
	return m.awaitSignedHead(ctx, m.cfg.Ledger.Head().Size)
}

// HeadAt returns the tree head at the given size, signed by a quorum. The log must have reached that size.
func (m *Member) HeadAt(ctx context.Context, size uint64) (tree.Head, error) {
	own, err := m.cfg.Ledger.HeadAt(size)
	if err != nil {
		return own, err
	}
	head, ok := m.collect(ctx, own)
	if !ok {
		return head, fmt.Errorf("%w: could not collect a quorum of signatures for the tree head of size %d",
			ErrNoLeader, size)
	}
	return head, nil
}

// snapshotHead returns the quorum-signed tree head against which a follower verifies a copy of the ledger. A leader
// that has just restarted has no such head, and cannot get one for its whole log if the quorum needs the follower that
// is waiting for the copy. The keepers then sign the longest prefix that a quorum of them has.
func (m *Member) snapshotHead(ctx context.Context) (tree.Head, error) {
	if head, err := tree.Open(m.Head(ctx).Note, m.cfg.current()); err == nil {
		return head, nil
	}
	var sizes []uint64
	for _, s := range m.Members(ctx) {
		if s.Up {
			sizes = append(sizes, s.Size)
		}
	}
	need := max(1, int(m.cfg.current().Value.Quorum))
	if len(sizes) < need {
		return tree.Head{}, fmt.Errorf("%d keepers are up, but a tree head needs %d signatures", len(sizes), need)
	}
	slices.Sort(sizes)
	return m.HeadAt(ctx, min(sizes[len(sizes)-need], m.cfg.Ledger.Head().Size))
}

// awaitSignedHead waits until a quorum has signed a tree head of at least the given size. On timeout it returns the
// latest signed head.
func (m *Member) awaitSignedHead(ctx context.Context, size uint64) tree.Head {
	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()
	for {
		best, moved := m.heads.get()
		if best.Size >= size {
			return best
		}
		select {
		case <-moved:
		case <-ctx.Done():
			return best
		}
	}
}

// Prove returns an inclusion proof for the entry at index under a quorum-signed tree head.
func (m *Member) Prove(ctx context.Context, index uint64) (tree.Proof, error) {
	if size := m.cfg.Ledger.Head().Size; index >= size {
		return tree.Proof{}, fmt.Errorf("%w: index %d is out of range for a log of %d entries",
			ledger.ErrNotFound, index, size)
	}
	head := m.awaitSignedHead(ctx, index+1)
	if head.Size <= index {
		return tree.Proof{},
			fmt.Errorf("%w: entry %d is not yet covered by a tree head that a quorum of keepers has signed",
				ErrNoLeader, index)
	}
	return m.cfg.Ledger.ProveUnder(head, index)
}

// signPause is the delay between signing rounds, so that one tree head covers several batches.
const signPause = 10 * time.Millisecond

// cosign collects a quorum of signatures for each new tree head until ctx is cancelled.
func (m *Member) cosign(ctx context.Context) {
	for ctx.Err() == nil {
		grown, own := m.cfg.Ledger.Grown(), m.cfg.Ledger.Head()
		best, _ := m.heads.get()
		pause := signPause
		if own.Size > best.Size || best.Note == "" {
			if head, ok := m.collect(ctx, own); ok {
				m.heads.set(head)
			} else {
				pause = signTimeout / 10
			}
		} else {
			select {
			case <-grown:
			case <-ctx.Done():
			}
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// A signRequest asks a keeper to sign its tree head at the given size.
type signRequest struct {
	Size uint64 `cbor:"1,keyasint"`
}

// A signReply carries the signed tree head. Note is empty if the keeper's log has not reached the size.
type signReply struct {
	Note string `cbor:"1,keyasint"`
}

// sign answers another keeper's request to sign the tree head at a given log size. It signs only if this keeper has
// already committed that many entries and written them to disk.
func (m *Member) sign(ctx context.Context, q signRequest) signReply {
	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()
	if m.cfg.Ledger.Await(ctx, q.Size) != nil {
		return signReply{}
	}
	h, err := m.cfg.Ledger.HeadAt(q.Size)
	if err != nil {
		return signReply{}
	}
	return signReply{h.Note}
}

// collect asks the other keepers to sign this keeper's tree head. It stops once a quorum has signed, and reports
// whether that happened.
func (m *Member) collect(ctx context.Context, own tree.Head) (tree.Head, bool) {
	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()
	got := make(chan tree.Head)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	mesh, others := m.cfg.current(), 0
	for _, k := range mesh.Value.Keepers {
		if k.Key.ID() == m.id {
			continue
		}
		others++
		wg.Go(func() {
			h := m.requestSignature(ctx, k, own)
			select {
			case got <- h:
			case <-ctx.Done():
			}
		})
	}
	all := own
	for range others {
		if head, err := tree.Open(all.Note, mesh); err == nil {
			return head, true
		}
		select {
		case h := <-got:
			if h.Note == "" {
				continue
			}
			joined, err := tree.Join(all, h)
			if err != nil {
				m.recordConflict(own, h)
				continue
			}
			all = joined
		case <-ctx.Done():
			return all, false
		}
	}
	head, err := tree.Open(all.Note, mesh)
	return head, err == nil
}

// requestSignature asks keeper k to sign its tree head at own.Size. It returns the verified head, or the zero Head on
// failure.
func (m *Member) requestSignature(ctx context.Context, k record.Member, own tree.Head) tree.Head {
	rep, err := call[signRequest, signReply](ctx, m, k.Key.ID(), streamSign, signRequest{own.Size})
	if err != nil || rep.Note == "" {
		return tree.Head{}
	}
	only := m.cfg.Mesh
	only.Value = record.Mesh{Keepers: []record.Member{k}, Quorum: 1}
	h, err := tree.Open(rep.Note, only)
	if err != nil || h.Size != own.Size {
		m.cfg.Log.Warn("quorum: a keeper's signature does not verify", "keeper", k.Key.ID().Short(), "err", err)
		return tree.Head{}
	}
	return h
}

// maxConflicts limits how many pairs of conflicting tree heads one process saves to disk.
const maxConflicts = 16

// recordConflict saves two tree heads of the same size with different roots. One of the two keepers that signed them
// is dishonest or corrupt. With the saved heads, an operator who has access to both logs can find out which keeper it
// is.
func (m *Member) recordConflict(ours, theirs tree.Head) {
	m.mu.Lock()
	m.conflicts++
	n := m.conflicts
	m.mu.Unlock()
	if n > maxConflicts {
		return
	}
	name := m.cfg.FS.PathJoin(m.dir, fmt.Sprintf("conflict.%d", ours.Size))
	err := writeFile(m.cfg.FS, m.dir, name, []byte(ours.Note+"\n"+theirs.Note))
	m.cfg.Log.Error("quorum: two keepers have signed different logs", "size", ours.Size, "evidence", name, "err", err)
}
