package tensor

import "idlemesh/gpu/kernel"

// Convert computes dst = x for tensors of different element types.
func (r *Recorder) Convert(dst, x Tensor) { r.record(kernel.Cast, dst, x, Tensor{}) }

// ClampInto writes x to dst, limited to the range from bounds[0] to bounds[1].
func (r *Recorder) ClampInto(dst, x Tensor, bounds [2]float64) {
	r.unaryWith(kernel.Clip, dst, x, bounds[0], bounds[1])
}

// SwapAxes reads x with the shape [-1, a, b, inner], and writes it to dst with the shape [-1, b, a, inner].
func (r *Recorder) SwapAxes(dst, x Tensor, a, b, inner int) {
	const middleAxesSwapped = 0x3120
	c := r.record(kernel.Transpose, dst, x, Tensor{})
	c.M, c.N, c.K, c.L = uint32(x.elements()/(a*b*inner)), uint32(a), uint32(b), uint32(inner)
	c.Params[kernel.TransposePermutation] = middleAxesSwapped
}

// MeanOfRows writes to each row of dst the mean of the next n rows of x.
func (r *Recorder) MeanOfRows(dst, x Tensor, n int) { r.reduce(kernel.ReduceMean, dst, x, n) }

// GridRoPE holds the frequencies of a RoPE over the cells of a grid, which pairs the halves of a head. A pair rotates
// with one axis, and has the frequency zero in the others. Time is optional, and is the same for all cells.
type GridRoPE struct{ Time, Row, Column Tensor }

// GridRoPE rotates x in place. Its rows are consecutive cells, from first on, of a grid with the given width. The top
// left cell is at the origin on every axis.
func (r *Recorder) GridRoPE(x Tensor, headDim int, g GridRoPE, origin, first, width int) {
	rotate := func(x, frequencies Tensor, pos int) {
		r.RoPE(x, origin+pos, RoPEOptions{HeadDim: headDim, Frequencies: frequencies, Halves: true})
	}
	eachLine := func(do func(line Tensor, cell int)) {
		for i, n := 0, 0; i < x.Rows; i += n {
			n = min(x.Rows-i, width-(first+i)%width)
			do(x.Slice(i, n), first+i)
		}
	}
	eachLine(func(line Tensor, cell int) { rotate(line, g.Column, cell%width) })
	// The kernel advances the position with each token, so cells at one position count as the heads of one token.
	eachLine(func(line Tensor, cell int) { rotate(line.Reshape(line.Rows*line.Cols), g.Row, cell/width) })
	if g.Time.Exists() {
		rotate(x.Reshape(x.Rows*x.Cols), g.Time, 0)
	}
}
