package worker

import (
	"cmp"
	"errors"
	"io"
	"slices"

	"idlemesh/sandbox/frame"
)

// A blob reads an input by requesting its bytes from the agent. Only one goroutine of a run may read at a time.
type blob struct {
	*remote
	name string
}

// ReadAt implements io.ReaderAt.
func (b blob) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		part := p[n:min(len(p), n+frame.Chunk)]
		c := b.ahead.read(b.name, off+int64(n), len(part), b.fetch)
		m := copy(part, c.data)
		b.recycle(c.data)
		n += m
		if c.err != nil {
			return n, c.err
		} else if m < len(part) {
			return n, io.EOF
		}
	}
	return n, nil
}

// rangeReads is the most Read frames that ReadRange has outstanding. It leaves one for the run's readAhead.
const rangeReads = frame.Reads - 1

// ReadRange fills p from a range that the blob is known to have. It keeps the agent busy with several Read frames at
// once. Unlike ReadAt it never reads beyond the range, so the node may drop the blob as soon as it returns.
func (b blob) ReadRange(p []byte, off int64) error {
	var pending []func() error
	var err error
	for part := range slices.Chunk(p, frame.Chunk) {
		if len(pending) == rangeReads {
			err, pending = pending[0](), pending[1:]
		}
		if err != nil {
			break
		}
		await := b.request(off, len(part))
		pending = append(pending, func() error { return b.fill(part, await()) })
		off += int64(len(part))
	}
	for _, finish := range pending {
		err = cmp.Or(err, finish())
	}
	return err
}

func (r *remote) fill(part []byte, c chunk) error {
	defer r.recycle(c.data)
	if copy(part, c.data) < len(part) {
		return cmp.Or(c.err, io.ErrUnexpectedEOF)
	}
	return nil
}

// A chunk is the reply to one Read frame. It is short at the end of a blob.
type chunk struct {
	data []byte
	err  error
}

func (b blob) fetch(off int64, n int) chunk { return b.request(off, n)() }

// request sends a Read frame, and returns a function that waits for its reply.
func (b blob) request(off int64, n int) (await func() chunk) {
	return b.sendRead(frame.Read{Blob: b.name, Offset: off, N: uint32(n)})
}

func (r *remote) sendRead(q frame.Read) (await func() chunk) {
	id, reply := r.expect()
	q.ID = id
	if err := r.conn.Send(frame.TypeRead, r.run, q); err != nil {
		return func() chunk { return chunk{err: err} }
	}
	return func() chunk { return r.await(reply) }
}

func (r *remote) await(reply <-chan frame.Data) chunk {
	select {
	case d := <-reply:
		if d.Err != "" {
			return chunk{err: errors.New(d.Err)}
		}
		return chunk{data: d.Bytes}
	case <-r.over:
		return chunk{err: errOver}
	}
}

func (r *remote) expect() (uint32, <-chan frame.Data) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last++
	c := make(chan frame.Data, 1)
	r.reads[r.last] = c
	return r.last, c
}

// deliverData passes a Data frame to the fetch that is waiting for it. The send never blocks, because each call has a
// buffered channel.
func (r *remote) deliverData(f frame.Frame) error {
	var buf []byte
	select {
	case buf = <-r.spare:
	default:
	}
	d, err := r.conn.DecodeData(f, buf)
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.reads[d.ID]; c != nil && err == nil {
		delete(r.reads, d.ID)
		c <- d
	}
	return err
}

// recycle offers a chunk's memory for a later one.
func (r *remote) recycle(data []byte) {
	select {
	case r.spare <- data[:0]:
	default:
	}
}
