package blob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
)

// A Peer opens a stream whose other end is passed to ServeChunks for the given blob.
type Peer func(ctx context.Context, ref record.Ref) (io.ReadWriteCloser, error)

// SessionsPerPeer is the number of streams that FetchShared opens to each holder. With two, one chunk is in transit
// while the other stream waits for a round trip.
const SessionsPerPeer = 2

const (
	swarmTick = 20 * time.Millisecond // interval at which idle workers look for work
	// The origin sends chunks that peers also have if the peers deliver fewer than minPeerChunks in one rateWindow.
	rateWindow    = 2 * time.Second
	minPeerChunks = 8
)

// FetchShared downloads a blob from several peers at once, like BitTorrent, unless the store already has it. The peers
// may still be downloading it themselves. Every chunk is verified, and a peer that fails or sends a corrupt chunk is
// dropped.
//
// The origin holds the whole blob. It sends each chunk to only one of the downloaders, and sends more only to a
// downloader whose peers are slow or gone. The peers function is called repeatedly, and its result may only grow.
func (s *Store) FetchShared(
	ctx context.Context, ref record.Ref, size int64, origin record.NodeID, peers func() []Peer,
) error {
	if s.dir == "" || size <= groupBytes || size > s.maxBlob() {
		return s.Fetch(ctx, ref, size, nil, origin)
	}
	for !s.hasIntact(ref) {
		end, err := s.claimTransfer(ctx, ref)
		w := &swarm{s: s, ref: ref, size: size, origin: origin}
		if end != nil {
			if !s.hasIntact(ref) && !s.hardLinkFrom(ctx, ref, size, origin) {
				err = w.fetch(ctx, peers)
			}
			end()
		}
		// As in Fetch, an attempt that made progress is followed by another.
		if err != nil && (w.d == nil || w.d.received == 0 || ctx.Err() != nil || errors.Is(err, ErrFull) ||
			w.d.complete()) {
			return fmt.Errorf("fetch blob %s: %w", ref, err)
		}
	}
	return nil
}

// A swarm schedules the chunk requests of one download. Each session has its own goroutine.
type swarm struct {
	s      *Store
	ref    record.Ref
	size   int64
	origin record.NodeID
	d      *download

	mu         sync.Mutex
	inTransit  map[int64]int
	peers      map[*bitmap]bool // chunks of the peer behind each live session
	origins    int              // live sessions with the origin
	originErr  error
	originTook time.Duration // duration of the last chunk from the origin
	windowFrom time.Time     // start of the current measurement of the peers' rate
	delivered  int           // chunks from peers since windowFrom
	starved    bool          // The peers were too slow in the last window.
	stuck      bool          // The peers delivered nothing in the last window.
}

func (w *swarm) fetch(ctx context.Context, peers func() []Peer) (err error) {
	first, leaves, err := w.dialOrigin(ctx)
	if err != nil {
		return err
	}
	if w.d, err = w.s.openDownload(w.ref, w.size, leaves); err != nil {
		first.Close()
		return err
	}
	defer func() { err = errors.Join(err, w.s.closeDownload(w.d)) }()
	ctx, cancel := context.WithCancel(ctx)
	var workers sync.WaitGroup
	defer workers.Wait()
	defer cancel()
	w.inTransit, w.peers, w.origins, w.windowFrom = map[int64]int{}, map[*bitmap]bool{}, SessionsPerPeer, time.Now()
	started := w.startPeers(ctx, &workers, peers())
	first.release()
	workers.Go(func() { w.runOrigin(ctx, newTimeoutConn(ctx, first.ReadWriteCloser, w.s.cfg.Stall)) })
	for range SessionsPerPeer - 1 {
		workers.Go(func() { w.runOrigin(ctx, nil) })
	}
	for !w.d.complete() {
		if err := w.measure(); err != nil && !w.d.complete() {
			return err
		}
		if !delay.Sleep(ctx, swarmTick) {
			return context.Cause(ctx)
		}
		started += w.startPeers(ctx, &workers, peers()[started:])
	}
	return nil
}

func (w *swarm) startPeers(ctx context.Context, workers *sync.WaitGroup, peers []Peer) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range peers {
		for range SessionsPerPeer {
			theirs := new(bitmap)
			w.peers[theirs] = true
			workers.Go(func() {
				if err := w.runPeer(ctx, p, theirs); errors.Is(err, errHashMismatch) {
					w.s.cfg.Log.Warn("a peer sent a corrupt chunk", "ref", w.ref)
				}
				w.mu.Lock()
				defer w.mu.Unlock()
				delete(w.peers, theirs)
			})
		}
	}
	return len(peers)
}

// measure updates the peers' rate. It returns an error if neither the origin nor the peers can make progress.
func (w *swarm) measure() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	// Peers may be waiting for the origin too, so the window grows when the origin is slow.
	if time.Since(w.windowFrom) >= max(rateWindow, 2*w.originTook) {
		w.starved, w.stuck = w.delivered < minPeerChunks, w.delivered == 0
		w.windowFrom, w.delivered = time.Now(), 0
	}
	if w.origins == 0 && (w.stuck || len(w.peers) == 0) || errors.Is(w.originErr, ErrFull) {
		return w.originErr
	}
	return nil
}

// dialOrigin opens a chunk session with the origin, and returns the blob's verified leaf hashes.
func (w *swarm) dialOrigin(ctx context.Context) (*timeoutConn, []leaf, error) {
	c, err := w.s.dialFor(ctx, w.origin, w.size)
	if err != nil {
		return nil, nil, err
	}
	var leaves []leaf
	a, err := roundTrip(c, opChunks, w.ref)
	if err == nil && a.Size != w.size {
		err = fmt.Errorf("the peer's copy of the blob has %d bytes, want %d", a.Size, w.size)
	}
	if err == nil {
		leaves, err = receiveLeaves(c, w.ref, w.size)
	}
	if err != nil {
		c.Close()
		return nil, nil, err
	}
	return c, leaves, nil
}

// runOrigin fetches chunks from the origin until ctx is cancelled or the session fails. It dials if c is nil.
func (w *swarm) runOrigin(ctx context.Context, c *timeoutConn) {
	var err error
	if c == nil {
		c, _, err = w.dialOrigin(ctx)
	}
	if err == nil {
		defer c.Close()
	}
	for err == nil {
		q, begin := w.originRequest(), time.Now()
		var a chunkReply
		if a, err = w.exchange(c, q); err == nil && a.Index == noChunk {
			// The request is repeated even if nothing is wanted, which keeps the session from timing out.
			delay.Sleep(ctx, 5*swarmTick)
			err = ctx.Err()
		} else if err == nil {
			w.mu.Lock()
			w.originTook = time.Since(begin)
			if q.Fresh {
				// The peers' rate matters only once the origin has run out of fresh chunks.
				w.windowFrom, w.delivered = time.Now(), 0
			}
			w.mu.Unlock()
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.origins--
	if !errors.Is(w.originErr, ErrFull) {
		w.originErr = err
	}
}

// originRequest asks for a chunk that no peer has. If the peers are too slow, it asks for any missing chunk, and in the
// end for those that are still in transit from a peer, as in BitTorrent's endgame mode.
func (w *swarm) originRequest() chunkRequest {
	have, n := w.d.snapshot(), groupsOf(w.size)
	w.mu.Lock()
	defer w.mu.Unlock()
	fresh := !w.starved && len(w.peers) > 0
	if fresh {
		for theirs := range w.peers {
			for i := range min(len(have), len(*theirs)) {
				have[i] |= (*theirs)[i]
			}
		}
	}
	want := bitmapOf(n, func(i int64) bool { return !have.has(i) && w.inTransit[i] == 0 })
	if want == nil && w.starved {
		want = bitmapOf(n, func(i int64) bool { return !have.has(i) })
	}
	return chunkRequest{Want: want, Fresh: fresh}
}

// runPeer fetches chunks from one peer until ctx is cancelled or the session fails.
func (w *swarm) runPeer(ctx context.Context, open Peer, theirs *bitmap) error {
	stream, err := open(ctx, w.ref)
	if err != nil {
		return err
	}
	c := newTimeoutConn(ctx, stream, w.s.cfg.Stall)
	defer c.Close()
	for {
		i := w.claim(*theirs)
		q := chunkRequest{Known: *theirs}
		if i != noChunk {
			q = chunkRequest{Want: newBitmap(i + 1)}
			q.Want.set(i)
		}
		a, err := w.exchange(c, q)
		w.mu.Lock()
		*theirs = a.Have
		if i != noChunk {
			w.inTransit[i]--
		}
		if err == nil && a.Index != noChunk {
			w.delivered++
		}
		w.mu.Unlock()
		if err != nil {
			return err
		}
		if a.Index == noChunk && !delay.Sleep(ctx, pollInterval) { // The pause bounds the rate of empty replies.
			return ctx.Err()
		}
	}
}

// claim marks a missing chunk that a peer has as in transit, and returns it. The search starts at a random chunk, so
// that downloaders get different chunks and can exchange them.
func (w *swarm) claim(theirs bitmap) int64 {
	have, n := w.d.snapshot(), groupsOf(w.size)
	w.mu.Lock()
	defer w.mu.Unlock()
	start := rand.Int64N(n)
	for k := range n {
		if i := (start + k) % n; theirs.has(i) && !have.has(i) && w.inTransit[i] == 0 {
			w.inTransit[i]++
			return i
		}
	}
	return noChunk
}

// exchange sends one request, and verifies and stores the chunk that the holder sends in reply, if any.
func (w *swarm) exchange(c io.ReadWriter, q chunkRequest) (a chunkReply, err error) {
	if err = frames.Write(c, nil, q); err == nil {
		err = frames.Read(c, &a)
	}
	switch {
	case err != nil:
		return chunkReply{}, err
	case len(a.Have) > len(newBitmap(groupsOf(w.size))), a.Index < noChunk, a.Index >= 0 && !q.Want.has(a.Index):
		return chunkReply{}, errors.New("the holder's reply does not match the request")
	case a.Index == noChunk:
		return a, nil
	}
	w.addInTransit(a.Index, 1)
	defer w.addInTransit(a.Index, -1)
	buf := w.s.buffers.Get().(*[groupBytes]byte)
	defer w.s.buffers.Put(buf)
	b := buf[:groupSize(w.size, a.Index)]
	if _, err := io.ReadFull(c, b); err != nil {
		return a, err
	}
	if !checkGroup(w.d.leaves, a.Index, b) {
		return a, errHashMismatch
	}
	return a, w.d.write(b, a.Index)
}

func (w *swarm) addInTransit(i int64, n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inTransit[i] += n
}
