// Package fourier computes discrete Fourier transforms of any length with the matmul kernel.
//
// The transform is a mixed-radix Cooley-Tukey FFT whose butterflies are small dense matrices. Those take more
// arithmetic than radix-2 butterflies, but few passes over memory, and they give the same bits on every device. A
// length with a large prime factor goes through Bluestein's algorithm. A Planner is safe for concurrent use.
//
// # Terms
//
//   - The length is a product of radices, so the index of a time or a frequency has one digit for each radix.
//   - A stage transforms one digit of time into one digit of frequency.
//   - The early stages are all but the last, and the span is the product of their radices.
//   - A transform is long if it has at least two early stages.
//   - A part is the real or the imaginary part.
package fourier

import (
	"math"
	"slices"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/kernel"
)

// Complex holds the parts of a complex tensor. Im is nil if the imaginary part is zero or is not wanted.
type Complex struct{ Re, Im *lazy.Tensor }

// Mul returns the elementwise product. The factor w must have both parts.
func (z Complex) Mul(w Complex) Complex {
	if z.Im == nil {
		return Complex{z.Re.Mul(w.Re), z.Re.Mul(w.Im)}
	}
	return Complex{z.Re.Mul(w.Re).Sub(z.Im.Mul(w.Im)), z.Re.Mul(w.Im).Add(z.Im.Mul(w.Re))}
}

func (z Complex) each(f func(*lazy.Tensor) *lazy.Tensor) Complex {
	if z.Im == nil {
		return Complex{Re: f(z.Re)}
	}
	return Complex{f(z.Re), f(z.Im)}
}

// A Transform describes the transform of each row of a matrix. Rows shorter than N are padded with zeros.
type Transform struct {
	N        int
	Inverse  bool    // The exponent is positive.
	Scale    float32 // multiplies the result
	Outputs  int     // how many of the first frequencies are wanted
	OnlyReal bool    // The imaginary part of the result is not wanted.
}

// turn returns the signed angle of a whole turn.
func (t Transform) turn() float64 {
	if t.Inverse {
		return 2 * math.Pi
	}
	return -2 * math.Pi
}

// parts returns the number of floats in each element of the result: 1 if it is real, and 2 if it is complex.
func (t Transform) parts() int {
	if t.OnlyReal {
		return 1
	}
	return 2
}

// Apply transforms the rows of x, of which there is at least one.
func (p *Planner) Apply(t Transform, x Complex) Complex {
	radices, last, ok := factorise(t.N)
	if !ok {
		return p.bluestein(t, x)
	}
	var z *lazy.Tensor
	if plan, ok := p.planReal(t, x, radices, last); ok {
		z = plan.apply(x)
	} else {
		z = p.applyComplex(t, x, radices, last)
	}
	rows := x.Re.Shape()[0]
	z = z.Reshape(rows, t.parts(), z.Len()/(rows*t.parts()))
	part := func(i int) *lazy.Tensor { return z.Range(1, i, i+1).Range(2, 0, t.Outputs).Reshape(rows, t.Outputs) }
	if t.OnlyReal {
		return Complex{Re: part(0)}
	}
	return Complex{part(0), part(1)}
}

// isLong reports whether the radices of the early stages are those of a long transform.
func isLong(radices []int) bool { return len(radices) > 1 }

// applyComplex transforms the rows of x without using any symmetry. The axes of the result are the rows, the parts and
// the frequencies.
func (p *Planner) applyComplex(t Transform, x Complex, radices []int, last int) *lazy.Tensor {
	// The axes of z are: the rows, the frequency digits that earlier stages have computed, the part, the digit of time
	// that the next stage sums over, and the remaining digits of time.
	all := append(slices.Clone(radices), last)
	rows, done := x.Re.Shape()[0], 1
	z := p.arrange(x, t.N/all[0])
	for i, radix := range radices {
		parts, digits, rest := z.Shape()[2], z.Shape()[3], z.Shape()[4]
		weights := p.cached(stageOf(t, z), func() *lazy.Tensor {
			return p.stage(t, radices[:i], radix).Range(3, 0, parts).Range(4, 0, digits).Reshape(done, 2*radix, parts*digits)
		})
		z = weights.MatMul(z.Reshape(rows, done, parts*digits, rest))
		done *= radix
		z = z.Reshape(rows, done, 2, all[i+1], rest/all[i+1])
	}
	if isLong(radices) {
		return p.finishLong(t, z, radices, last)
	}
	return p.finishShort(t, z, radices, last)
}

// arrange lays x out for the first stage, in which each value of the first digit of time covers the given number of
// points. It pads the rows only to a multiple of that number, because any further zeros would need no arithmetic.
func (p *Planner) arrange(x Complex, points int) *lazy.Tensor {
	rows, length := x.Re.Shape()[0], x.Re.Shape()[1]
	digits := max(1, ceilDiv(length, points))
	padding := p.graph.Full(0, rows, digits*points-length)
	pieces, parts := []*lazy.Tensor{x.Re, padding}, 1
	if x.Im != nil {
		pieces, parts = append(pieces, x.Im, padding), 2
	}
	return lazy.Concat(1, pieces...).Reshape(rows, 1, parts, digits, points)
}

// stage returns a butterfly for each frequency of the earlier stages, with its twiddle factors multiplied in. The axes
// are that frequency, the new digit of frequency, the part of the output, the part of the input, and the digit of time.
func (p *Planner) stage(t Transform, earlier []int, radix int) *lazy.Tensor {
	butterfly := p.butterfly(t, radix).Reshape(1, radix, 3, 2, radix)
	plain, timesI := butterfly.Range(2, 1, 3), butterfly.Range(2, 0, 2)
	if len(earlier) == 0 {
		return plain
	}
	// The earlier stages have left their frequencies in digit-reversed order.
	frequencies, done := p.graph.Full(0, 1, 1), 1
	for _, r := range earlier {
		frequencies = frequencies.Add(p.multiples(float64(done), r)).Reshape(done*r, 1)
		done *= r
	}
	angles := frequencies.Mul(p.multiples(t.turn()/float64(done*radix), radix))
	// Each factor is spread over whole matrices, which keeps those dense in memory.
	spread := func(f kernel.Function) *lazy.Tensor {
		return angles.Apply(f).Reshape(done, 1, radix).Expand(done, 4*radix, radix).Reshape(done, 4*radix*radix)
	}
	flat := func(m *lazy.Tensor) *lazy.Tensor { return m.Reshape(4 * radix * radix) }
	weights := spread(kernel.Cos).Mul(flat(plain)).Add(spread(kernel.Sin).Mul(flat(timesI)))
	return weights.Reshape(done, radix, 2, 2, radix)
}

// lastWeights cuts the result of stage down to the outputs that are wanted, and to the inputs that z has. The rows of
// each matrix are the parts and then the last digit of frequency.
func (t Transform) lastWeights(stage, z *lazy.Tensor) *lazy.Tensor {
	done, inputParts, inputDigits := z.Shape()[1], z.Shape()[2], z.Shape()[3]
	digits, parts := ceilDiv(t.Outputs, done), t.parts()
	weights := stage.Range(1, 0, digits).Range(2, 0, parts).Range(3, 0, inputParts).Range(4, 0, inputDigits)
	weights = weights.Transpose(0, 2, 1, 3, 4).Reshape(stage.Shape()[0], parts*digits, inputParts*inputDigits)
	return weights.Scale(t.Scale)
}

// finishShort runs the last stage like the others, except that each butterfly takes all rows at once. The axes of the
// result are the rows, the parts and the frequencies.
func (p *Planner) finishShort(t Transform, z *lazy.Tensor, earlier []int, radix int) *lazy.Tensor {
	weights := p.cached(stageOf(t, z), func() *lazy.Tensor { return t.lastWeights(p.stage(t, earlier, radix), z) })
	rows, done, depth := z.Shape()[0], z.Shape()[1], weights.Shape()[2]
	z = z.Reshape(rows, done, depth).Transpose(1, 0, 2).MatMul(weights.Transpose(0, 2, 1))
	return z.Transpose(1, 2, 0).Reshape(rows, t.parts(), z.Len()/(rows*t.parts()))
}

// finishLong runs the last stage of a transform whose butterflies would be larger than its data. Unlike finishShort, it
// therefore applies the twiddle factors to z. Its matmul also transposes z, which puts the frequencies in order. The
// axes of the result are the rows, the real and imaginary parts, and the frequencies.
func (p *Planner) finishLong(t Transform, z *lazy.Tensor, earlier []int, radix int) *lazy.Tensor {
	weights := p.cached(stageOf(t, z), func() *lazy.Tensor { return t.lastWeights(p.stage(t, nil, radix), z) })
	rows, done := z.Shape()[0], z.Shape()[1]
	z = z.Reshape(slices.Concat([]int{rows}, earlier, []int{2 * radix})...)
	z = z.Transpose(append(descending(len(earlier)+1), len(earlier)+1)...).Reshape(done, rows, 2*radix)
	z = z.Rotate(p.multiples(t.turn()/float64(t.N), radix))
	z = weights.MatMul(z.Transpose(1, 2, 0))
	return z.Reshape(rows, t.parts(), z.Len()/(rows*t.parts()))
}

// butterfly returns the DFT of a radix as real weights, which apply to the real and then the imaginary parts of the
// input. Each frequency has three rows, for its -Im, Re and Im. The first two are thus the DFT times i.
func (p *Planner) butterfly(t Transform, radix int) *lazy.Tensor {
	roots := make([]complex64, radix)
	for i := range roots {
		sin, cos := math.Sincos(t.turn() * float64(i) / float64(radix))
		if 4*i%radix == 0 { // Exact zeros keep the real bins of a real signal real.
			sin, cos = math.Round(sin), math.Round(cos)
		}
		roots[i] = complex(float32(cos), float32(sin))
	}
	weights := make([]float32, 6*radix*radix)
	for frequency := range radix {
		for time := range radix {
			root := roots[frequency*time%radix]
			cos, sin := real(root), imag(root)
			for i, weight := range [...]float32{-sin, -cos, cos, -sin, sin, cos} {
				weights[(6*frequency+i)*radix+time] = weight
			}
		}
	}
	return p.graph.Upload(weights, radix, 3, 2*radix)
}

// multiples returns the first n multiples of a step, from zero on.
func (p *Planner) multiples(step float64, n int) *lazy.Tensor {
	elements := make([]float32, n)
	for i := range elements {
		elements[i] = float32(step * float64(i))
	}
	return p.graph.Upload(elements, n)
}

// descending returns the numbers from n-1 down to 0.
func descending(n int) []int {
	numbers := make([]int, n)
	for i := range numbers {
		numbers[i] = n - 1 - i
	}
	return numbers
}

func ceilDiv(a, b int) int { return (a + b - 1) / b }
