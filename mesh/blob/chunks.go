package blob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"sync"
	"time"

	"idlemesh/ledger/record"
)

// A chunk session transfers the 1 MiB groups (chunks) of one blob in any order. The receiver sends one request at a
// time:
//
//	chunkRequest → chunkReply, followed by the chunk's data unless its Index is noChunk
//
// A session with the origin starts with an opChunks request, whose response is followed by the leaf hashes. The caller
// of ServeChunks decides how a session with a peer starts.
type chunkRequest struct {
	// Want lists the acceptable chunks, of which the holder sends at most one. If it is empty, the request is a long
	// poll that returns when the holder's chunks differ from Known.
	Want  bitmap `cbor:"1,keyasint,omitempty"`
	Known bitmap `cbor:"2,keyasint,omitempty"`
	// Fresh asks the origin for a chunk that it has not sent to anyone recently, as in BitTorrent's super-seeding.
	Fresh bool `cbor:"3,keyasint,omitempty"`
}

type chunkReply struct {
	Index int64  `cbor:"1,keyasint"`
	Have  bitmap `cbor:"2,keyasint,omitempty"` // the holder's chunks
}

const (
	noChunk = -1
	// pollTimeout ends a long poll, and pollInterval is how often a holder checks for new chunks during one.
	pollTimeout  = time.Second
	pollInterval = 10 * time.Millisecond
	// sendCountTTL is how long the origin remembers which chunks of an idle blob it has sent.
	sendCountTTL = time.Minute
)

// A bitmap is a set of chunk indexes. Indexes beyond its length are not in the set.
type bitmap []byte

func newBitmap(n int64) bitmap { return make(bitmap, (n+7)/8) }

func (b bitmap) has(i int64) bool { return i/8 < int64(len(b)) && b[i/8]&(1<<(i%8)) != 0 }

func (b bitmap) set(i int64) { b[i/8] |= 1 << (i % 8) }

// bitmapOf returns the indexes below n that satisfy in, or nil if there are none.
func bitmapOf(n int64, in func(int64) bool) (b bitmap) {
	for i := range n {
		if in(i) {
			if b == nil {
				b = newBitmap(n)
			}
			b.set(i)
		}
	}
	return b
}

// sendCounts records how often this store has sent each chunk of the blobs for which it is the origin.
type sendCounts struct {
	mu    sync.Mutex
	blobs map[record.Ref]*sendCount
}

type sendCount struct {
	chunks []uint32
	used   time.Time
}

// pick returns the wanted chunk that has been sent least often, and counts it as sent.
func (c *sendCounts) pick(ref record.Ref, n int64, q chunkRequest) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.blobs, func(_ record.Ref, b *sendCount) bool { return time.Since(b.used) > sendCountTTL })
	b := c.blobs[ref]
	if b == nil {
		b = &sendCount{chunks: make([]uint32, n)}
		c.blobs[ref] = b
	}
	best, least := int64(noChunk), uint32(math.MaxUint32)
	if q.Fresh {
		least = 1
	}
	for i := int64(0); i < n && least > 0; i++ {
		if q.Want.has(i) && b.chunks[i] < least {
			best, least = i, b.chunks[i]
		}
	}
	if best != noChunk {
		b.chunks[best]++
		b.used = time.Now()
	}
	return best
}

// A chunkSession is the holder's side of a chunk session.
type chunkSession struct {
	s      *Store
	ref    record.Ref
	size   int64
	origin bool
	whole  *Reader // set once the store has the whole blob
}

// serveOrigin answers an opChunks request.
func (s *Store) serveOrigin(ctx context.Context, from record.NodeID, l *timeoutConn, ref record.Ref) {
	if !s.cfg.May(from, ref, false) {
		_ = frames.Write(l, nil, response{Status: statusDenied})
		return
	}
	r, err := s.Get(ref)
	if err != nil {
		_ = frames.Write(l, nil, response{Status: statusOf(err)})
		return
	}
	c := chunkSession{s: s, ref: ref, size: r.size, origin: true, whole: r}
	defer c.close()
	if frames.Write(l, nil, response{Size: r.size}) == nil && sendLeaves(l, r.tree()) == nil {
		_ = c.run(ctx, l) // The receiver sees the stream end, and reports the error.
	}
}

// ServeChunks serves the chunks of a blob to a peer that has called FetchShared, until the peer closes the stream or
// has received as many chunks as the blob has. The blob may still be downloading, or may not have started. ServeChunks
// does not consult Config.May, so the caller must authorise the peer. It does not close the stream.
func (s *Store) ServeChunks(ctx context.Context, stream io.ReadWriteCloser, ref record.Ref, size int64) error {
	if size <= 0 || size > s.maxBlob() {
		return errTooLarge(s.maxBlob())
	}
	l := newTimeoutConn(ctx, stream, s.cfg.Stall)
	defer l.release()
	c := chunkSession{s: s, ref: ref, size: size}
	defer c.close()
	if err := c.run(ctx, l); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

func (c *chunkSession) close() {
	if c.whole != nil {
		c.whole.Close()
	}
}

func (c *chunkSession) run(ctx context.Context, l io.ReadWriter) error {
	buf := c.s.buffers.Get().(*[groupBytes]byte)
	defer c.s.buffers.Put(buf)
	for left := groupsOf(c.size); left > 0; {
		var q chunkRequest
		if err := frames.Read(l, &q); err != nil {
			return err
		}
		a, err := c.answer(ctx, q)
		var data []byte
		if err == nil && a.Index != noChunk {
			data, left = buf[:groupSize(c.size, a.Index)], left-1
			err = c.read(data, a.Index)
		}
		if err == nil {
			err = frames.Write(l, nil, a)
		}
		if err == nil {
			_, err = l.Write(data)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *chunkSession) answer(ctx context.Context, q chunkRequest) (chunkReply, error) {
	n := groupsOf(c.size)
	if c.origin {
		return chunkReply{Index: c.s.sent.pick(c.ref, n, q)}, nil
	}
	for deadline := time.Now().Add(pollTimeout); ; {
		have, err := c.have()
		for i := range n {
			if q.Want.has(i) && have.has(i) {
				return chunkReply{i, have}, err
			}
		}
		if err != nil || len(q.Want) > 0 || string(have) != string(q.Known) || time.Now().After(deadline) {
			return chunkReply{noChunk, have}, err
		}
		select {
		case <-ctx.Done():
			return chunkReply{}, ctx.Err()
		case <-time.After(pollInterval):
		}
	}
}

// have returns the chunks that the store can send now.
func (c *chunkSession) have() (bitmap, error) {
	if d := c.s.downloadOf(c.ref); d != nil && c.whole == nil {
		return d.snapshot(), nil
	}
	if !c.s.Has(c.ref) {
		return nil, nil
	}
	return bitmapOf(groupsOf(c.size), func(int64) bool { return true }), c.open()
}

func (c *chunkSession) open() (err error) {
	if c.whole == nil {
		c.whole, err = c.s.Get(c.ref)
	}
	if err == nil && c.whole.size != c.size {
		err = fmt.Errorf("the blob has %d bytes, want %d", c.whole.size, c.size)
	}
	return err
}

func (c *chunkSession) read(b []byte, i int64) error {
	if d := c.s.downloadOf(c.ref); d != nil && c.whole == nil && d.read(b, i) {
		return nil
	}
	if err := c.open(); err != nil {
		return err
	}
	_, err := c.whole.ReadAt(b, i*groupBytes)
	return err
}
