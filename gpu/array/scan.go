package array

import "idlemesh/gpu/array/internal/own"

// CumSum returns the running sums along an axis. As in NumPy, a sum never moves against the sign of a term, and stays
// the same after a zero.
func (a *Array) CumSum(axis int) *Array {
	return a.withoutOverflow(func(x *Array) *Array { return x.accumulate(sum(), axis) })
}

// CumProd returns the running products along an axis.
func (a *Array) CumProd(axis int) *Array {
	return a.withoutOverflow(func(x *Array) *Array { return x.accumulate(product(), axis) })
}

// CumMin returns the running minima along an axis, like numpy.minimum.accumulate.
func (a *Array) CumMin(axis int) *Array { return a.accumulate(minimum(), axis) }

// CumMax returns the running maxima along an axis, like numpy.maximum.accumulate.
func (a *Array) CumMax(axis int) *Array { return a.accumulate(maximum(), axis) }

func (a *Array) accumulate(r reduction, axis int) *Array {
	return a.then(func() *Array {
		x := a.MoveAxis(axis, 0)
		shape := x.shape()
		if x.Size() > 0 {
			x = r.scan(x.Reshape(shape[0], -1).from(unchecked)).Reshape(shape...).from(a.origin)
		}
		return x.MoveAxis(0, axis)
	})
}

// scan accumulates the rows of a matrix. It scans all blocks of rows at once, then the blocks' totals, and combines
// both.
func (r reduction) scan(a *Array) *Array {
	const block = own.BlockLen
	n, width := a.shape()[0], a.shape()[1]
	if n <= block {
		return r.scanBlock(a)
	}
	blocks := ceilDiv(n, block)
	padded := a.Pad(0, 0, blocks*block-n).Reshape(blocks, block, width)
	inner := r.scanBlock(padded.MoveAxis(1, 0).Reshape(block, -1))
	totals := inner.At(-1)
	ends := r.scan(totals.Reshape(blocks, width))
	first := a.Slice(0, 0, 1) // Min and max have no identity, but repeating a row does not change them.
	if r.identity != nil {
		first = a.filled(r.identity, 1, width)
	}
	result := r.combine(inner, Concat(0, first, ends.Slice(0, 0, -1)).Reshape(-1))
	ends = ends.Reshape(-1)
	switch {
	case a.dtype.isFloat() && r.op == own.Add:
		result = keepOrder(result, ends, inner, totals)
	case a.dtype.isFloat() && r.op == own.Mul:
		result = keepOrder(result.Abs(), ends.Abs(), inner.Abs(), totals.Abs()).Mul(result.Sign())
	}
	return result.Reshape(block, blocks, width).MoveAxis(0, 1).Reshape(-1, width).Slice(0, 0, n)
}

// scanBlock is scan for the rows of one block, which it takes one after the other.
func (r reduction) scanBlock(a *Array) *Array {
	if a.wide != nil {
		return a.fold(r.op, 0, true)
	}
	rows := []*Array{a.Slice(0, 0, 1)}
	for i := 1; i < a.shape()[0]; i++ {
		rows = append(rows, r.combine(rows[i-1], a.Slice(0, i, i+1)))
	}
	return Concat(0, rows...)
}

// keepOrder keeps rounding from making a running sum move backwards at the border of two blocks. Within a block, inner
// holds the running results and total the last of them. With the earlier blocks included, these are results and end,
// and the next block starts from end. A result is replaced by end if rounding has put it on the wrong side of end, or
// if its inner value equals total.
func keepOrder(results, end, inner, total *Array) *Array {
	isPastEnd := inner.Sub(total).Sign().Mul(results.Sub(end)).Less(0)
	return Where(isPastEnd.Or(inner.Equal(total)), end, results)
}
