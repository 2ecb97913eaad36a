package fourier

import (
	"math/bits"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/kernel"
)

// bluestein expresses a transform as a convolution with a chirp, which it computes with transforms of a smooth length.
// It relies on j·k = (j² + k² - (k-j)²)/2.
func (p *Planner) bluestein(t Transform, x Complex) Complex {
	zero := t.N - 1 // The chirp runs from 1-N to N-1.
	angles := make([]float32, 2*t.N-1)
	for k := range t.N {
		halfTurns := float64((k*k+t.N)%(2*t.N)-t.N) / float64(t.N)
		angle := float32(halfTurns * t.turn() / 2)
		angles[zero-k], angles[zero+k] = angle, angle
	}
	phase := p.graph.Upload(angles, 1, len(angles))
	chirp := Complex{phase.Apply(kernel.Cos), phase.Apply(kernel.Sin)}
	fromZero := func(z Complex, n int) Complex {
		return z.each(func(part *lazy.Tensor) *lazy.Tensor { return part.Range(1, zero, zero+n) })
	}

	n := smoothLength(len(angles))
	forward := Transform{N: n, Scale: 1, Outputs: n}
	signal := p.Apply(forward, x.Mul(fromZero(chirp, x.Re.Shape()[1])))
	filter := p.Apply(forward, Complex{chirp.Re, chirp.Im.Apply(kernel.Neg)})
	back := Transform{N: n, Inverse: true, Scale: t.Scale / float32(n), Outputs: zero + t.Outputs}
	result := fromZero(p.Apply(back, signal.Mul(filter)), t.Outputs).Mul(fromZero(chirp, t.Outputs))
	if t.OnlyReal {
		result.Im = nil
	}
	return result
}

// smoothLength rounds n up to a power of two times a factor of at most 16.
func smoothLength(n int) int {
	unit := 1 << max(0, bits.Len(uint(n))-4)
	return ceilDiv(n, unit) * unit
}
