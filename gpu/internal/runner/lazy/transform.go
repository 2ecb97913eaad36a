package lazy

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// Transform returns the discrete Fourier transform of re + i·im along an axis, whose length has no prime factor above
// 5. The imaginary part may be nil.
func Transform(re, im *Tensor, axis int) (_, _ *Tensor) { return transform(re, im, re.shape, axis, 0) }

// TransformReal returns the first n/2 + 1 frequencies of Transform for a real tensor whose length n is even. It
// transforms each two numbers as one complex one, which halves the work.
func TransformReal(x *Tensor, axis int) (re, im *Tensor) {
	half := x.shape[axis] / 2
	re, im = transform(x, nil, Replaced(x.shape, axis, half), axis, kernel.FromPairs)
	return untangle(re, im, axis, half, 0)
}

// InvertReal undoes TransformReal.
func InvertReal(re, im *Tensor, axis int) *Tensor {
	re, im = untangle(re, im, axis, re.shape[axis]-1, kernel.Inverse)
	x, _ := transform(re, im, re.shape, axis, kernel.ToPairs)
	return x
}

func untangle(re, im *Tensor, axis, half int, flags uint16) (_, _ *Tensor) {
	c := along(kernel.ArrayUntangle, re.shape, axis)
	c.Flags, c.N, c.K, c.L = flags, uint32(half), 0, c.K
	return complexResult(c, Replaced(re.shape, axis, 2*half+1-re.shape[axis]), re, im)
}

// complexResult adds the node of a command whose operands Dst and C are the parts of its result.
func complexResult(c kernel.Command, shape []int, re, im *Tensor) (_, _ *Tensor) {
	c.C.Type = re.dtype
	inputs := slices.DeleteFunc([]*Tensor{re, im}, func(t *Tensor) bool { return t == nil })
	both := Call{c, append([]int{2}, shape...), array.Count(shape)}.On(re.dtype, inputs...)
	return both.SliceAs(shape, 0, Stride{0, 1, 1}), both.SliceAs(shape, 0, Stride{1, 1, 1})
}

// transform is the four-step algorithm, in which the first step of a long transform leaves shorter ones to do. The
// shape counts complex numbers. The flags FromPairs and ToPairs apply to the first and to the last step.
func transform(re, im *Tensor, shape []int, axis int, flags uint16) (_, _ *Tensor) {
	outer, n, inner := array.Count(shape[:axis]), shape[axis], array.Count(shape[axis+1:])
	for done := 1; ; {
		length := firstStep(n, outer*done*inner)
		c := kernel.Command{Op: kernel.ArrayFFT, Flags: flags, M: uint32(outer), N: uint32(length)}
		if length < n {
			c.Flags = flags&kernel.FromPairs | kernel.Twiddle
			c.K, c.L = uint32(n/length), uint32(done*inner)
			re, im = complexResult(c, shape, re, im)
			n, done, flags = n/length, done*length, flags&^kernel.FromPairs
			continue
		}
		c.K, c.L = uint32(done), uint32(inner)
		if flags&kernel.ToPairs != 0 {
			return Call{Command: c, Shape: Replaced(shape, axis, 2*shape[axis])}.On(re.dtype, re, im), nil
		}
		return complexResult(c, shape, re, im)
	}
}

// firstStep returns the length that one command takes of so many transforms of length n. A CPU needs enough transforms
// to fill its vectors, and short ones to stay in its cache.
func firstStep(n, transforms int) int {
	const shortest, longest, vector = 32, 1024, 8
	if n <= shortest || n <= longest && transforms >= vector {
		return n
	}
	for length := 2; ; length++ {
		reach := length * length
		if n > longest*longest {
			reach *= length
		}
		if reach >= n && n%length == 0 {
			return length
		}
	}
}
