package huggingface

import (
	"errors"
	"io"
	"slices"

	"idlemesh/gpu/model/gguf"
)

// A permutedReader presents the query and key projections in GGUF's row order. RoPE rotates pairs of elements, which
// are adjacent in GGUF and half a head apart in Hugging Face models.
type permutedReader struct {
	r        io.ReaderAt
	permuted []permutedTensor // sorted by offset
}

// A permutedTensor describes a tensor whose rows must be reordered. Its fields are the start and end offsets in the
// file, the number of bytes per row, and the number of rows per attention head.
type permutedTensor struct{ from, to, size, head uint64 }

// permute registers x, which has the given number of heads, for reordering.
func (t *permutedReader) permute(x gguf.Tensor, heads uint64) error {
	n := x.Shape[len(x.Shape)-1]
	if n%(2*heads) != 0 {
		return errors.New("the tensor's rows do not divide evenly into the attention heads that config.json declares")
	}
	r := permutedTensor{x.Offset, x.Offset + x.Size, x.Size / n, n / heads}
	at, _ := slices.BinarySearchFunc(t.permuted, r.from, compareOffset)
	if at > 0 && t.permuted[at-1].to > r.from || at < len(t.permuted) && t.permuted[at].from < r.to {
		return errors.New("the tensor's data overlaps another tensor")
	}
	t.permuted = slices.Insert(t.permuted, at, r)
	return nil
}

// compareOffset orders a tensor relative to an offset, and returns zero if the offset lies within the tensor.
func compareOffset(r permutedTensor, off uint64) int {
	switch {
	case r.to <= off:
		return -1
	case r.from > off:
		return 1
	}
	return 0
}

func (t *permutedReader) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) && err == nil {
		from, length := uint64(off)+uint64(n), uint64(len(p)-n)
		at, in := slices.BinarySearchFunc(t.permuted, from, compareOffset)
		switch {
		case in:
			from, length = t.permuted[at].locate(from, length)
		case at < len(t.permuted):
			length = min(length, t.permuted[at].from-from)
		}
		var got int
		got, err = t.r.ReadAt(p[n:n+int(length)], int64(from))
		if n += got; uint64(got) == length {
			err = nil
		}
	}
	return n, err
}

// locate maps an offset in GGUF order to its offset in the file. It also returns how many bytes are contiguous from
// there, up to the given length.
func (r permutedTensor) locate(off, length uint64) (uint64, uint64) {
	row, in := (off-r.from)/r.size, (off-r.from)%r.size
	i := row % r.head
	row += i%2*(r.head/2) + i/2 - i
	return r.from + row*r.size + in, min(length, r.size-in)
}
