package array_test

import (
	"math"
	"math/cmplx"
	"testing"

	"idlemesh/gpu/array"
)

func TestFFTOfAPureTone(t *testing.T) {
	for _, n := range []int{7, 131, 1000, 2 * 3 * 5 * 7 * 11 * 13, 1 << 18} {
		tone, frequency := make([]complex64, n), n/3
		for i := range tone {
			tone[i] = complex64(cmplx.Rect(1, 2*math.Pi*float64(i*frequency%n)/float64(n)))
		}
		x := vector(tone...)
		if worst := must(x.FFT(0).Div(n).AddAt(-1, frequency).Abs().Max().Item()); !(worst < 1e-6) {
			t.Errorf("the spectrum of %d points is off by %g", n, worst)
		}
		if worst := must(x.Real().RFFT(0).IRFFT(0, n).Sub(x.Real()).Abs().Max().Item()); !(worst < 4e-6) {
			t.Errorf("the round trip of %d points is off by %g", n, worst)
		}
	}
}

// The lengths cover the real transform with even and odd radices, and the lengths that are left to the complex one.
func TestRealFFTEqualsTheDefinition(t *testing.T) {
	lengths := []int{6000, 8192, 2 * 3 * 5 * 7 * 11 * 13, 19683, 2 * 19683, 2 * 127 * 127, 100_000, 1 << 18, 600_000}
	for _, n := range lengths {
		const rows = 7
		rng, bins := array.NewRandom(n), n/2+1
		signal := rng.Normal(rows, n)
		spectrum := signal.RFFT(1)
		// The error of a sum of n random terms is expected to be a few ε times their norm.
		tolerance := 1e-6 * math.Sqrt(float64(n))
		last := must(signal.At(-1).Float64s())
		for _, k := range []int{0, 1, 9, n / 5, n / 3, bins - 2, bins - 1} {
			var want complex128
			for i, x := range last {
				want += cmplx.Rect(x, -2*math.Pi*float64(i*k%n)/float64(n))
			}
			bin := spectrum.At(-1, k)
			have := complex(must(bin.Real().Item()), must(bin.Imag().Item()))
			if !(cmplx.Abs(have-want) < tolerance) || k == 0 && imag(have) != 0 {
				t.Errorf("frequency %d of %d points is %v, want %v", k, n, have, want)
			}
		}
		distance := func(a, b *array.Array) float64 { return must(a.Sub(b).Abs().Max().Item()) }
		if d := distance(spectrum, signal.FFT(1).Slice(1, 0, bins)); !(d < 3*tolerance) {
			t.Errorf("the real and the complex transform of %d points differ by %g", n, d)
		}
		if d := distance(spectrum.IRFFT(1, n), signal); !(d < 4e-6) {
			t.Errorf("the round trip of %d points is off by %g", n, d)
		}
		if d := distance(spectrum.At(-1), signal.At(-1).RFFT(0)); d != 0 {
			t.Errorf("the other rows change the spectrum of %d points by %g", n, d)
		}
	}
}
