package ops

import (
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

// maxFourierLen limits the length of a Fourier transform, which is a matmul with a matrix of about its square.
const maxFourierLen = 4096

func signalOperators() []operator {
	return []operator{
		single("STFT", shortTimeFourier), cosineWindow("HannWindow", 0.5, 0.5, 0),
		cosineWindow("HammingWindow", 25.0/46, 21.0/46, 0), cosineWindow("BlackmanWindow", 0.42, 0.5, 0.08),
	}
}

func cosineWindow(name string, a0, a1, a2 float64) operator {
	return single(name, func(c *call) *value {
		n := int(c.Number(c.in(0)))
		out := array.New(array.Type(c.Int("output_datatype", int(array.Float32))), n)
		for i := range n {
			angle := 2 * math.Pi * float64(i) / float64(n-1+c.Int("periodic", 1))
			out.Set(i, a0-a1*math.Cos(angle)+a2*math.Cos(2*angle))
		}
		return c.Static(out)
	})
}

func shortTimeFourier(c *call) *value {
	x, step, window := c.float(0), int(c.Number(c.in(1))), c.optional(2)
	if x.Rank() == 2 {
		x = x.Unsqueeze(2)
	}
	samples, parts, n := x.Dim(1), x.Dim(2), x.Dim(1) // A sample has a real part, and perhaps an imaginary one.
	if length := c.optional(3); length != nil {
		n = int(c.Number(length))
	} else if window != nil {
		n = window.Len()
	}
	if x.Rank() != 3 || parts > 2 || step < 1 || n < 1 || n > min(samples, maxFourierLen) {
		abort.Errorf("cannot take frames of %d samples, %d apart, from shape %v; a frame has at most %d",
			n, step, x.Shape, maxFourierLen)
	}
	count, bins := (samples-n)/step+1, n
	if c.Int("onesided", 1) != 0 {
		bins = n/2 + 1
	}
	strides := []int{samples * parts, min(step, samples) * parts, parts, 1}
	frames := c.Dense(x).Restride([]int{x.Dim(0), count, n, parts}, strides, 0)
	if window != nil {
		frames = c.mul(frames, c.Reshape(window, n, 1))
	}
	spectra := c.matmul(c.Reshape(frames, x.Dim(0)*count, n*parts), c.Static(fourierMatrix(n, parts, bins)))
	return c.Reshape(spectra, x.Dim(0), count, bins, 2)
}

// fourierMatrix maps the parts of n samples to the real and imaginary parts of the first frequency bins.
func fourierMatrix(n, parts, bins int) *array.Array {
	roots := make([][2]float32, n)
	for i := range roots {
		sin, cos := math.Sincos(-2 * math.Pi * float64(i) / float64(n))
		if 4*i%n == 0 { // Exact zeros keep the phase of a real bin from flipping between π and -π.
			sin, cos = math.Round(sin), math.Round(cos)
		}
		roots[i] = [2]float32{float32(cos), float32(sin)}
	}
	m := array.New(array.Float32, n*parts, 2*bins)
	for row := range n * parts {
		for bin := range bins {
			root := roots[row/parts*bin%n]
			if row%parts == 1 {
				root = [2]float32{-root[1], root[0]}
			}
			copy(m.F[2*(row*bins+bin):], root[:])
		}
	}
	return m
}
