package direct

import (
	"context"
	"maps"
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
	l := t.node.Lease(q.Punch.Lease)
	if l == nil || l.Inputs() == nil {
		return wire.Candidates{}, wire.Refuse(wire.NotFound, "this node has no such running lease")
	}
	if hasEnded(l) || len(q.Blobs) > wire.MaxSharedBlobs || q.Punch.Hub != nil {
		return wire.Candidates{}, wire.Refuse(wire.Invalid, "share: the lease has ended, or the request is malformed")
	}
	grants := map[shareKey]*shareGrant{}
	for _, ref := range q.Blobs {
		size, ok := l.Inputs()[ref]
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
	t.node.Go(func(ctx context.Context) {
		<-l.Done()
		delay.Sleep(ctx, grantLinger)
		t.shares.revoke(grants)
	})
	l.PeerJoined()
	return own, nil
}

func (s *shareTable) add(grants map[shareKey]*shareGrant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.grants == nil {
		s.grants, s.uploads = map[shareKey]*shareGrant{}, map[record.NodeID]int{}
	}
	maps.Copy(s.grants, grants)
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
	return t.cfg.Blobs.ServeChunks(ctx, s, q.Blob, size)
}
