package array

import (
	"sync"

	"idlemesh/gpu/array/internal/fourier"
	"idlemesh/gpu/internal/runner/abort"
)

var planner = sync.OnceValue(func() *fourier.Planner { return fourier.NewPlanner(graph()) })

// FFT returns the discrete Fourier transform along an axis of any length. It is several times as fast if the length has
// no prime factor above 128. For two dimensions, apply it to both axes.
func (a *Array) FFT(axis int) *Array {
	return a.then(func() *Array {
		n := a.shape()[a.axis(axis)]
		return a.transform(axis, fourier.Transform{N: n, Scale: 1, Outputs: n})
	})
}

// IFFT undoes FFT.
func (a *Array) IFFT(axis int) *Array {
	return a.then(func() *Array {
		n := a.shape()[a.axis(axis)]
		return a.transform(axis, fourier.Transform{N: n, Inverse: true, Scale: 1 / float32(n), Outputs: n})
	})
}

// RFFT returns the first n/2 + 1 frequencies of the FFT of n real numbers, which determine the others.
func (a *Array) RFFT(axis int) *Array {
	return a.then(func() *Array {
		a.requireReal()
		n := a.shape()[a.axis(axis)]
		return a.transform(axis, fourier.Transform{N: n, Scale: 1, Outputs: n/2 + 1})
	})
}

// IRFFT undoes RFFT, and returns n real numbers along the axis. It ignores surplus frequencies, and takes missing ones
// as zero.
func (a *Array) IRFFT(axis, n int) *Array {
	return a.then(func() *Array {
		// Each frequency also stands for its conjugate, so the result is twice the real part of the inverse. Zero and
		// the Nyquist frequency are their own conjugates, and are halved first.
		spectrum := a.atLeast(Float32).MoveAxis(axis, -1).Slice(-1, 0, n/2+1)
		unpaired := []Index{Range(0, 1)}
		if n%2 == 0 {
			unpaired = append(unpaired, Range(n/2, End))
		}
		for _, bin := range unpaired {
			spectrum = spectrum.With(spectrum.At("...", bin).Real().Scale(0.5), "...", bin)
		}
		inverse := fourier.Transform{N: n, Inverse: true, Scale: 2 / float32(n), Outputs: n, OnlyReal: true}
		return spectrum.transform(-1, inverse).MoveAxis(-1, axis)
	})
}

// transform applies a Fourier transform along one axis, by treating all other axes as a batch of rows.
func (a *Array) transform(axis int, t fourier.Transform) *Array {
	a.requireNarrow()
	if t.N < 1 {
		abort.Errorf("a Fourier transform needs at least one point, not %d", t.N)
	}
	x := a.MoveAxis(axis, -1)
	last := x.rank() - 1
	rows := count(x.shape()[:last])
	z := fourier.Complex{Re: graph().Full(0, 0), Im: graph().Full(0, 0)}
	if rows > 0 {
		z = planner().Apply(t, x.Reshape(rows, x.shape()[last]).complexParts())
	}
	result := floats(z.Re)
	if !t.OnlyReal {
		result = complexes(z.Re, z.Im)
	}
	return result.Reshape(replaced(x.shape(), last, t.Outputs)...).MoveAxis(-1, axis)
}
