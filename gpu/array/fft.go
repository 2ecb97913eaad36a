package array

import (
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// FFT returns the discrete Fourier transform along an axis of any length. It is several times as fast if the length has
// no prime factor above 5. Integers give complex128. For two dimensions, apply it to both axes.
func (a *Array) FFT(axis int) *Array {
	return a.unary(func(a *Array) *Array { return a.signal().transform(a.axis(axis)) })
}

// IFFT undoes FFT.
func (a *Array) IFFT(axis int) *Array {
	return a.unary(func(a *Array) *Array { return a.signal().inverse(a.axis(axis)) })
}

// RFFT returns the first n/2 + 1 frequencies of the FFT of n real numbers, which determine the others.
func (a *Array) RFFT(axis int) *Array {
	return a.unary(func(a *Array) *Array {
		a.requireReal()
		x, axis := a.signal(), a.axis(axis)
		n := x.shape()[axis]
		if x.Size() > 0 && isSmoothAndEven(n) {
			re, im := lazy.TransformReal(x.re, axis)
			return &Array{dtype: typeOf(complexKind, x.dtype.width()), re: re, im: im}
		}
		spectrum := x.transform(axis).Slice(axis, 0, n/2+1)
		return Where(spectrum.isPaired(axis, n), spectrum, spectrum.Real())
	})
}

// IRFFT undoes RFFT, and returns n real numbers along the axis. It ignores surplus frequencies, and takes missing ones
// as zero.
func (a *Array) IRFFT(axis, n int) *Array {
	return a.unary(func(a *Array) *Array {
		requirePoints(n)
		axis := a.axis(axis)
		spectrum := a.signal().Slice(axis, 0, n/2+1)
		if spectrum.Size() > 0 && isSmoothAndEven(n) {
			z := spectrum.Pad(axis, 0, n/2+1-spectrum.shape()[axis]).as(typeOf(complexKind, spectrum.dtype.width()))
			return newArray(z.dtype.part(), lazy.InvertReal(z.re, z.im, axis))
		}
		// Each frequency also stands for its conjugate, so the result is twice the real part of the inverse. Zero and
		// the Nyquist frequency are their own conjugates, and count once.
		spectrum = Where(spectrum.isPaired(axis, n), spectrum.Mul(2), spectrum.Real())
		return spectrum.Pad(axis, 0, n-spectrum.shape()[axis]).inverse(axis).Real()
	})
}

func isSmoothAndEven(n int) bool { return n%2 == 0 && kernel.IsSmooth(n) }

// isPaired returns which frequencies of n real numbers are not their own conjugates.
func (a *Array) isPaired(axis, n int) *Array { return a.positions(axis).Mul(2).Mod(n).NotEqual(0) }

func requirePoints(n int) {
	if n < 1 {
		abort.Errorf("a Fourier transform needs at least one point, not %d", n)
	}
}

// signal converts a to the width of its transform.
func (a *Array) signal() *Array {
	if a.dtype.isWhole() {
		return a.as(Float64)
	}
	return a.settled()
}

// inverse is IFFT. Exchanging the parts before and after a transform reverses its direction.
func (a *Array) inverse(axis int) *Array {
	z := Complex(a.Imag(), a.Real()).transform(axis)
	return Complex(z.Imag(), z.Real()).Mul(1 / float64(a.shape()[axis]))
}

// transform is FFT for typed floats or complex numbers.
func (a *Array) transform(axis int) *Array {
	n := a.shape()[axis]
	requirePoints(n)
	switch {
	case a.Size() == 0:
		return Complex(a.Real(), 0)
	case !kernel.IsSmooth(n):
		return a.MoveAxis(axis, -1).transformByConvolution().MoveAxis(-1, axis)
	}
	re, im := lazy.Transform(a.re, a.im, axis)
	return &Array{dtype: typeOf(complexKind, a.dtype.width()), re: re, im: im}
}

// transformByConvolution is Bluestein's algorithm for the last axis. It writes the transform as a convolution with a
// chirp, and computes that by transforms of a longer length that the kernel takes.
func (a *Array) transformByConvolution() *Array {
	n, last := a.Dim(-1), a.rank()-1
	length := 2*n - 1
	for !kernel.IsSmooth(length) {
		length++
	}
	t := typeOf(complexKind, a.dtype.width())
	angles := Arange(n).Square().Mod(2 * n).Mul(math.Pi / float64(n))
	chirp := Complex(angles.Cos(), angles.Sin())
	filter := Concat(0, chirp.Pad(0, 0, length-2*n+1), chirp.Slice(0, 1, End).Flip(0)).transform(0).as(t)
	back := chirp.Conj().as(t)
	return a.Mul(back).Pad(last, 0, length-n).transform(last).Mul(filter).inverse(last).Slice(last, 0, n).Mul(back)
}
