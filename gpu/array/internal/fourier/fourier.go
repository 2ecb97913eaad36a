// Package fourier computes discrete Fourier transforms of any length with the matmul kernel.
//
// The transform is a mixed-radix Cooley-Tukey FFT whose butterflies are small dense matrices. Those take more
// arithmetic than radix-2 butterflies, but few passes over memory, and they give the same bits on every device. A
// length with a large prime factor goes through Bluestein's algorithm. A Planner is safe for concurrent use.
package fourier

import (
	"math"
	"slices"
	"sync"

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

// A Planner keeps the butterflies that it has uploaded.
type Planner struct {
	graph       *lazy.Graph
	mu          sync.Mutex
	butterflies map[butterflyKey]*lazy.Tensor
}

type butterflyKey struct {
	radix int
	turn  float64
}

// NewPlanner returns a planner for the tensors of a graph.
func NewPlanner(g *lazy.Graph) *Planner {
	return &Planner{graph: g, butterflies: map[butterflyKey]*lazy.Tensor{}}
}

// Apply transforms the rows of x, of which there is at least one.
func (p *Planner) Apply(t Transform, x Complex) Complex {
	radices, last, ok := factorise(t.N)
	if !ok {
		return p.bluestein(t, x)
	}
	// The axes of z are the frequencies so far, the part, the digit of time that the next stage sums over, and the
	// rest. The rest ends with the rows and the last digit, so that all stages multiply wide matrices.
	rows, done := x.Re.Shape()[0], 1
	z := p.arrange(x, t.N, radices, last)
	for i, radix := range radices {
		parts, digits, rest := z.Shape()[1], z.Shape()[2], z.Shape()[3]
		weights := p.stage(t, radices[:i], radix).Range(3, 0, parts).Range(4, 0, digits)
		z = weights.Reshape(done, 2*radix, parts*digits).MatMul(z.Reshape(done, parts*digits, rest))
		done *= radix
		if i+1 < len(radices) {
			z = z.Reshape(done, 2, radices[i+1], rest/radices[i+1])
		}
	}
	parts := z.Len() / (rows * t.N)
	z = z.Reshape(slices.Concat(radices, []int{parts, rows, last})...)
	stages := len(radices)
	z = z.Transpose(append(descending(stages), stages+1, stages, stages+2)...).Reshape(done, rows, parts*last)
	if done > 1 {
		z = z.Rotate(p.multiples(t.turn()/float64(t.N), last))
	}
	return p.finish(t, z, last)
}

// arrange pads x to whole values of its first digit, and returns it with the axes that the first stage needs.
func (p *Planner) arrange(x Complex, n int, radices []int, last int) *lazy.Tensor {
	rows, length := x.Re.Shape()[0], x.Re.Shape()[1]
	perDigit := n
	if len(radices) > 0 {
		perDigit /= radices[0]
	}
	digits := max(1, ceilDiv(length, perDigit))
	padding := p.graph.Full(0, rows, digits*perDigit-length)
	pieces, parts := []*lazy.Tensor{x.Re, padding}, 1
	if x.Im != nil {
		pieces, parts = append(pieces, x.Im, padding), 2
	}
	z := lazy.Concat(1, pieces...).Reshape(rows, parts*digits*perDigit/last, last)
	return z.Transpose(1, 0, 2).Reshape(1, parts, digits, perDigit*rows)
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

// finish runs the last stage on z, whose axes are the frequencies so far, the rows, and the parts with the last digit.
// The matmul also transposes z, which puts the frequencies in order.
func (p *Planner) finish(t Transform, z *lazy.Tensor, radix int) Complex {
	const narrow = 32 // Matrices with fewer columns are too small for a batch.
	done, rows, depth := z.Shape()[0], z.Shape()[1], z.Shape()[2]
	digits, parts := ceilDiv(t.Outputs, done), 2
	if t.OnlyReal {
		parts = 1
	}
	weights := p.butterfly(t, radix).Range(0, 0, digits).Range(1, 1, 1+parts).Range(2, 0, depth)
	weights = weights.Transpose(1, 0, 2).Reshape(parts*digits, depth).Scale(t.Scale)
	if done < narrow {
		z = weights.MatMul(z.Reshape(done*rows, depth).Transpose(1, 0))
		z = z.Reshape(parts*digits*done, rows).Transpose(1, 0)
	} else {
		z = weights.MatMul(z.Transpose(1, 2, 0)).Reshape(rows, parts*digits*done)
	}
	result := Complex{Re: z.Range(1, 0, t.Outputs)}
	if !t.OnlyReal {
		result.Im = z.Range(1, digits*done, digits*done+t.Outputs)
	}
	return result
}

// butterfly returns the DFT of a radix as real weights, which apply to the real and then the imaginary parts of the
// input. Each frequency has three rows, for its -Im, Re and Im. The first two are thus the DFT times i.
func (p *Planner) butterfly(t Transform, radix int) *lazy.Tensor {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := butterflyKey{radix, t.turn()}
	if known := p.butterflies[key]; known != nil {
		return known
	}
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
	p.butterflies[key] = p.graph.Upload(weights, radix, 3, 2*radix)
	return p.butterflies[key]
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
