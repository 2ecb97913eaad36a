package fourier

import (
	"slices"

	"idlemesh/gpu/array/internal/lazy"
)

// After each stage, a real signal's value at frequency -k is the conjugate of its value at k. A long real transform
// therefore keeps only the lower half of its first digit of frequency, which nearly halves the arithmetic and the
// memory of all stages but the last. The inverse is the transpose of this linear map, so it takes the same steps in
// reverse order, with transposed weights.
//
// A vector is the input of one butterfly of the last stage. It belongs to one row and one frequency below the span.
// Each step needs the vectors in a different order:
//
//   - The early stages order them by row, and then by the digit-reversed frequencies that they keep.
//   - The twiddle factors need them by frequency, up to half of the span, and then by row.
//   - The last stage needs all frequencies. It has separate weights for each half of the span, so it orders the
//     vectors by half, by row and by frequency.

// A realPlan is a long transform between real rows and the lower half of their spectrum.
type realPlan struct {
	*Planner
	Transform
	radices []int // of the early stages
	last    int   // the radix of the last stage
	span    int   // the product of radices
}

// planReal returns the plan for applying t to x. It reports false unless t is long and real, and has an even span.
func (p *Planner) planReal(t Transform, x Complex, radices []int, last int) (realPlan, bool) {
	length, bins := x.Re.Shape()[1], t.N/2+1
	isForward := !t.Inverse && !t.OnlyReal && x.Im == nil && length == t.N && t.Outputs == bins
	isInverse := t.Inverse && t.OnlyReal && x.Im != nil && length == bins && t.Outputs == t.N
	r := realPlan{Planner: p, Transform: t, radices: radices, last: last, span: t.N / last}
	return r, (isForward || isInverse) && isLong(radices) && r.span%2 == 0
}

// apply transforms a few rows at a time, so that they stay in a CPU's cache from one step to the next. A GPU gets all
// rows at once, as does a CPU if a single row is too long. The elements of the result are ordered by row.
func (r realPlan) apply(x Complex) *lazy.Tensor {
	transform := r.forward
	if r.Inverse {
		transform = r.inverse
	}
	target := r.graph.Target()
	rows, step := x.Re.Shape()[0], target.TileLen()/r.N
	if target.GPU || step == 0 {
		return transform(x)
	}
	var results []*lazy.Tensor
	for start := 0; start < rows; start += step {
		tile := x.each(func(part *lazy.Tensor) *lazy.Tensor { return part.Range(0, start, min(rows, start+step)) })
		results = append(results, transform(tile))
	}
	return lazy.Concat(0, results...)
}

// forward returns the spectrum of the real rows of x. Its elements are ordered by row, by part and by frequency.
func (r realPlan) forward(x Complex) *lazy.Tensor {
	rows, half, kept := x.Re.Shape()[0], r.span/2, r.keptFrequencies()
	z := x.Re
	for stage := range r.radices {
		z = r.applyStage(stage, z, rows)
	}
	z = r.gather("by frequency", z, (half+1)*rows, func(i int) int {
		k, row := i/rows, i%rows
		return row*kept + r.positionOf(k)
	})
	z = r.twiddle(z, rows)
	z = r.gather("by half", z, r.span*rows, func(i int) int {
		k, row := i/(rows*half)*half+i%half, i/half%rows
		return r.folded(k)*rows + row
	})
	z = r.lastStageWeights().MatMul(z.Reshape(2, rows, half, 2*r.last).Transpose(0, 1, 3, 2))
	return z.Transpose(1, 2, 0, 3)
}

// inverse returns the real rows that have the spectrum x. Its elements are ordered by row and by time.
func (r realPlan) inverse(x Complex) *lazy.Tensor {
	rows, half, kept := x.Re.Shape()[0], r.span/2, r.keptFrequencies()
	z := r.arrange(x, r.span).Reshape(rows, 2*r.lastDigits(), 2, half).Transpose(2, 0, 3, 1)
	z = z.MatMul(r.lastStageWeights())
	byHalf := func(k, row int) int { return (k/half*rows+row)*half + k%half }
	lower := r.gather("lower", z, (half+1)*rows, func(i int) int { return byHalf(i/rows, i%rows) })
	upper := r.gather("upper", z, (half+1)*rows, func(i int) int { return byHalf((r.span-i/rows)%r.span, i%rows) })
	z = r.twiddle(lower.Add(upper), rows)
	z = r.gather("by row", z, rows*kept, func(i int) int {
		k, row := r.frequencyAt(i%kept), i/kept
		return r.folded(k)*rows + row
	})
	for stage := range slices.Backward(r.radices) {
		z = r.applyStage(stage, z, rows)
	}
	return z
}

// applyStage multiplies z, which is ordered by row, by the weights of an early stage.
func (r realPlan) applyStage(stage int, z *lazy.Tensor, rows int) *lazy.Tensor {
	weights := r.earlyStageWeights(stage)
	done, depth := weights.Shape()[0], weights.Shape()[2]
	return weights.MatMul(z.Reshape(rows, done, depth, z.Len()/(rows*done*depth)))
}

// twiddle multiplies vectors that are ordered by frequency by the twiddle factors of the last stage.
func (r realPlan) twiddle(z *lazy.Tensor, rows int) *lazy.Tensor {
	angles := r.cached(realKey{r.Transform, "angles", 0}, func() *lazy.Tensor {
		return r.multiples(r.turn()/float64(r.N), r.last)
	})
	return z.Reshape(r.span/2+1, rows, 2*r.last).Rotate(angles)
}

// gather returns n vectors of z, of which vector i is the one at position source(i). The positions are cached under the
// given name.
func (r realPlan) gather(name string, z *lazy.Tensor, n int, source func(i int) int) *lazy.Tensor {
	positions := r.cached(realKey{r.Transform, name, n}, func() *lazy.Tensor {
		words := make([]int32, n)
		for i := range words {
			words[i] = int32(source(i))
		}
		t := r.graph.Empty(n)
		t.Write(0, lazy.Bytes(words))
		return t
	})
	width := 2 * r.last
	return z.Reshape(z.Len()/width, width).Rows(positions.AsWords())
}

// keptDigits returns how many values of the first digit of frequency the early stages keep.
func (r realPlan) keptDigits() int { return r.radices[0]/2 + 1 }

// keptFrequencies returns how many frequencies the early stages compute for each row.
func (r realPlan) keptFrequencies() int { return r.span / r.radices[0] * r.keptDigits() }

// lastDigits returns how many values the last digit of frequency takes in the lower half of the spectrum.
func (r realPlan) lastDigits() int { return ceilDiv(r.N/2+1, r.span) }

// folded returns the smaller of the frequency k and its negative, modulo the span.
func (r realPlan) folded(k int) int { return min(k, r.span-k) }

// positionOf returns where the early stages put the frequency k. If they do not keep k, it returns the position of -k.
func (r realPlan) positionOf(k int) (position int) {
	if k%r.radices[0] >= r.keptDigits() {
		k = r.span - k
	}
	for _, radix := range r.radices {
		position = position*radix + k%radix
		k /= radix
	}
	return position
}

// frequencyAt returns the frequency that the early stages put at a position.
func (r realPlan) frequencyAt(position int) (k int) {
	for _, radix := range slices.Backward(r.radices) {
		k = k*radix + position%radix
		position /= radix
	}
	return k
}
