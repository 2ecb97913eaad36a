package worker

import (
	"errors"
	"io"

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

// A chunk is the reply to one Read frame. It is short at the end of a blob.
type chunk struct {
	data []byte
	err  error
}

func (b blob) fetch(off int64, n int) chunk {
	id, reply := b.expect()
	if err := b.conn.Send(frame.TypeRead, b.run, frame.Read{ID: id, Blob: b.name, Offset: off, N: uint32(n)}); err != nil {
		return chunk{err: err}
	}
	select {
	case d := <-reply:
		if d.Err != "" {
			return chunk{err: errors.New(d.Err)}
		}
		return chunk{data: d.Bytes}
	case <-b.over:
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
