package huggingface

import (
	"errors"
	"io"
	"slices"

	"idlemesh/gpu/model/gguf"
)

// turned reads a file as if the rows that make queries and keys lay as in GGUF files. Positions
// turn pairs of a head's elements: there these are neighbours, here they are apart by half a head.
type turned struct {
	r    io.ReaderAt
	rows []rows // in order of their offsets
}

// rows are those of a tensor, each of size bytes, and head of them a head's.
type rows struct{ from, to, size, head uint64 }

// turn lets the rows of x, which are those of so many heads, be read so.
func (t *turned) turn(x gguf.Tensor, heads uint64) error {
	n := x.Shape[len(x.Shape)-1]
	if n%(2*heads) != 0 {
		return errors.New("its rows are not those of the config's heads")
	}
	r := rows{x.Offset, x.Offset + x.Size, x.Size / n, n / heads}
	at, _ := slices.BinarySearchFunc(t.rows, r.from, compare)
	if at > 0 && t.rows[at-1].to > r.from || at < len(t.rows) && t.rows[at].from < r.to {
		return errors.New("it lies where another does")
	}
	t.rows = slices.Insert(t.rows, at, r)
	return nil
}

// compare tells whether rows end before an offset, or begin behind it.
func compare(r rows, off uint64) int {
	switch {
	case r.to <= off:
		return -1
	case r.from > off:
		return 1
	}
	return 0
}

// ReadAt implements io.ReaderAt.
func (t *turned) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) && err == nil {
		from, length := uint64(off)+uint64(n), uint64(len(p)-n)
		at, in := slices.BinarySearchFunc(t.rows, from, compare)
		switch {
		case in:
			from, length = t.rows[at].find(from, length)
		case at < len(t.rows):
			length = min(length, t.rows[at].from-from)
		}
		var got int
		got, err = t.r.ReadAt(p[n:n+int(length)], int64(from))
		if n += got; uint64(got) == length {
			err = nil
		}
	}
	return n, err
}

// find returns where the bytes lie that are asked for at off, and how many of them together.
func (r rows) find(off, length uint64) (uint64, uint64) {
	row, in := (off-r.from)/r.size, (off-r.from)%r.size
	i := row % r.head
	row += i%2*(r.head/2) + i/2 - i
	return r.from + row*r.size + in, min(length, r.size-in)
}
