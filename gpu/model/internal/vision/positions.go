package vision

import (
	"cmp"
	"math"
	"slices"

	"idlemesh/gpu/model/imageproc"
	"idlemesh/gpu/model/internal/tensor"
)

// maxTaps is the number of learned position embeddings that bilinear interpolation mixes.
const maxTaps = 4

// tap returns the row and the weight of the i-th learned position embedding of a patch.
func (c *Config) tap(i, x, y int, grid imageproc.Size) (row int, weight float32) {
	switch c.Kind {
	case Gemma4:
		return [...]int{x, c.Positions + y}[i], 1
	case Qwen35:
		along := func(at, size, next int) (int, float32) {
			source := float32(at*(c.Positions-1)) / float32(max(size-1, 1))
			fraction := source - float32(int(source))
			return min(int(source)+next, c.Positions-1), [...]float32{1 - fraction, fraction}[next]
		}
		column, across := along(x, grid.Width, i%2)
		row, down := along(y, grid.Height, i/2)
		return row*c.Positions + column, across * down
	}
	return y*c.Positions + x, 1
}

// addPositions adds the learned position embeddings to a grid of patches.
func (t *Tower) addPositions(x tensor.Tensor, grid imageproc.Size) error {
	var rows []int32
	var shares []float32
	n, found, scaled := x.Rows, like(t.buf.q, x), like(t.buf.k, x)
	for i := range cmp.Or(map[Kind]int{Gemma4: 2, Qwen35: maxTaps}[t.Kind], 1) {
		for patch := range n {
			row, share := t.tap(i, patch%grid.Width, patch/grid.Width, grid)
			rows, shares = append(rows, int32(row)), append(shares, share)
		}
		t.ops.Gather(found, t.w.positions, t.buf.tapRows.Slice(i*n, n))
		t.ops.ScaleRows(scaled, found, t.buf.tapShares.Slice(i*n, n))
		t.ops.Add(x, scaled)
	}
	return cmp.Or(tensor.Write(t.dev, t.buf.tapRows, rows), tensor.Write(t.dev, t.buf.tapShares, shares))
}

// axialRoPE gives the first half of a head's pairs to one axis, and the second half to the other.
func (c *Config) axialRoPE(alloc *tensor.Allocator) tensor.GridRoPE {
	frequencies, still := make([]float32, c.Head/4), make([]float32, c.Head/4)
	for i := range frequencies {
		frequencies[i] = float32(math.Pow(c.RoPEBase, -float64(i)/float64(len(frequencies))))
	}
	first, second := alloc.Vector(slices.Concat(frequencies, still)), alloc.Vector(slices.Concat(still, frequencies))
	if c.Kind == Gemma4 {
		return tensor.GridRoPE{Column: first, Row: second}
	}
	return tensor.GridRoPE{Row: first, Column: second}
}
