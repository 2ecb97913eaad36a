package huggingface

import (
	"bytes"
	"cmp"
	"io"
	"sync"
)

// A blockReader concatenates blocks of equal size, each of which may lie anywhere.
type blockReader struct {
	size, count int64
	locate      func(block int64) (r io.ReaderAt, off int64)
}

func (b blockReader) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		block, within := (off+int64(n))/b.size, (off+int64(n))%b.size
		if block >= b.count {
			return n, io.EOF
		}
		r, start := b.locate(block)
		want := int(min(int64(len(p)-n), b.size-within))
		got, err := r.ReadAt(p[n:n+want], start+within)
		n += got
		if got < want {
			return n, err
		}
	}
	return n, nil
}

// A computedReader concatenates blocks of equal size that it computes on demand. Reading them in order computes each
// once, and leaves none in memory.
type computedReader struct {
	size, count int64
	compute     func(dst []byte, block int64) error

	mu    sync.Mutex
	block int64
	data  []byte // of that block, or nil
}

func (c *computedReader) ReadAt(p []byte, off int64) (n int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var failed error
	n, err = blockReader{c.size, c.count, func(block int64) (io.ReaderAt, int64) {
		if c.data == nil || c.block != block {
			c.block, c.data = block, make([]byte, c.size)
			if failed = c.compute(c.data, block); failed != nil {
				c.data = nil
			}
		}
		return bytes.NewReader(c.data), 0
	}}.ReadAt(p, off)
	if (off+int64(n))%c.size == 0 {
		c.data = nil
	}
	return n, cmp.Or(failed, err)
}
