package provider

import (
	"context"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

const (
	// maxUploads limits the chunk sessions that the node serves at once, and maxPeerUploads those of one peer.
	maxUploads     = 64
	maxPeerUploads = 4 * blob.SessionsPerPeer
	// grantSessions is the number of sessions that a grant allows. A session sends at most one copy of the blob, and a
	// download starts again when its gateway is replaced.
	grantSessions = 3 * blob.SessionsPerPeer
	// grantLinger is the time for which a grant outlives the holder's lease, so that a short task still passes on the
	// chunks that only it received.
	grantLinger = time.Minute
)

// A shareTable holds the peers that may download the inputs of this node's leases.
type shareTable struct {
	mu      sync.Mutex
	grants  map[shareKey]*shareGrant
	uploads map[record.NodeID]int
	total   int
}

type shareKey struct {
	peer record.NodeID
	blob record.Ref
}

type shareGrant struct {
	size     int64
	sessions int // sessions that the peer may still open
}

// share lets a peer read inputs of a running lease, and opens this node's NAT for it.
func (t *pathTable) share(ctx context.Context, c wire.Caller, q wire.ShareRequest) (wire.Candidates, error) {
	t.p.mu.Lock()
	l := t.p.leases.all[q.Punch.Lease]
	t.p.mu.Unlock()
	if l == nil || l.inputs.Load() == nil {
		return wire.Candidates{}, wire.Refuse(wire.NotFound, "this node has no such running lease")
	}
	if l.ended() || len(q.Blobs) > wire.MaxSharedBlobs || q.Punch.Hub != nil {
		return wire.Candidates{}, wire.Refuse(wire.Invalid, "share: the lease has ended, or the request is malformed")
	}
	grants := map[shareKey]*shareGrant{}
	for _, ref := range q.Blobs {
		size, ok := (*l.inputs.Load())[ref]
		if !ok {
			return wire.Candidates{}, wire.Refuse(wire.Denied, "share: the blob is not an input of the lease")
		}
		grants[shareKey{q.Peer, ref}] = &shareGrant{size, grantSessions}
	}
	own, err := t.punch(ctx, c, q.Punch) // The punch checks the caller, and limits the rate of new peers.
	if err != nil {
		return own, err
	}
	t.shares.add(grants)
	t.p.background(func(ctx context.Context) {
		<-l.finish
		delay.Sleep(ctx, grantLinger)
		t.shares.revoke(grants)
	})
	select {
	case l.peerJoined <- struct{}{}:
	default:
	}
	return own, nil
}

func (s *shareTable) add(grants map[shareKey]*shareGrant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.grants == nil {
		s.grants, s.uploads = map[shareKey]*shareGrant{}, map[record.NodeID]int{}
	}
	for k, g := range grants {
		s.grants[k] = g
	}
}

// revoke removes the grants that have not been replaced by newer ones.
func (s *shareTable) revoke(grants map[shareKey]*shareGrant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for k, g := range grants {
		if s.grants[k] == g {
			delete(s.grants, k)
		}
	}
}

// begin admits one session and returns the blob's size. The caller must call end after a nil error.
func (s *shareTable) begin(k shareKey) (int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.grants[k]
	switch {
	case g == nil || g.sessions == 0:
		return 0, wire.Refuse(wire.Denied, "chunks: no gateway has granted the caller access to that blob")
	case s.total >= maxUploads || s.uploads[k.peer] >= maxPeerUploads:
		return 0, wire.Refuse(wire.Unavailable, "chunks: this node is serving too many downloads")
	}
	g.sessions--
	s.uploads[k.peer]++
	s.total++
	return g.size, nil
}

func (s *shareTable) end(peer record.NodeID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total--
	if s.uploads[peer]--; s.uploads[peer] == 0 {
		delete(s.uploads, peer)
	}
}

// chunks serves a chunk session to a peer that has a grant.
func (t *pathTable) chunks(
	ctx context.Context, c wire.Caller, q wire.ChunksRequest, accept wire.Accept[wire.Ack],
) error {
	size, err := t.shares.begin(shareKey{c.ID, q.Blob})
	if err != nil {
		return err
	}
	defer t.shares.end(c.ID)
	s, err := accept(wire.Ack{})
	if err != nil {
		return err
	}
	return t.p.cfg.Blobs.ServeChunks(ctx, s, q.Blob, size)
}

// setInputs records which blobs the lease may share, with their sizes.
func (l *lease) setInputs(blobs []record.Blob) {
	sizes := map[record.Ref]int64{}
	for _, b := range slices.DeleteFunc(slices.Clone(blobs), isSmall) {
		sizes[b.Ref] = int64(b.Size)
	}
	l.inputs.Store(&sizes)
}

func isSmall(b record.Blob) bool { return b.Size < wire.MinSharedSize }
