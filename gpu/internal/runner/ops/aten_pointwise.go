package ops

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// A pointwise convolution is a linear layer for each pixel, so it can compute in int8. Wider filters stay in float32,
// because copying their windows would cost what the integers save.

// pointwiseFilters returns a convolution's filters as a matrix, or nil unless its next product computes in int8. That
// product has the sizes of the forward one in another order.
func (c *call) pointwiseFilters(x, filters *value) *value {
	n := filters.Rank() - 2
	differs := func(list []int, from int) bool {
		return slices.ContainsFunc(list, func(v int) bool { return v != from })
	}
	if n < 1 || x.Rank() != filters.Rank() || c.flag("transposed") || c.Int("groups", 1) != 1 ||
		differs(filters.Shape[2:], 1) || differs(c.spatial("stride", n, 1), 1) || differs(c.spatial("padding", n, 0), 0) {
		return nil
	}
	matrix, takesInt8 := c.Reshape(filters, filters.Dim(0), filters.Dim(1)), false
	for range x.Dim(0) { // Each image is a product of its own.
		takesInt8 = c.TakesInt8(array.Count(x.Shape[2:]), matrix.Move(0, 1), c.asksForHalf)
	}
	if !takesInt8 {
		return nil
	}
	return matrix
}

// pixels returns a matrix of channels by pixels for each image.
func (c *call) pixels(images *value) *value {
	return c.Reshape(images, images.Dim(0), images.Dim(1), array.Count(images.Shape[2:]))
}

// mixChannels multiplies the channels of each pixel by a matrix.
func (c *call) mixChannels(matrix, images *value, scaled kernel.Op) *value {
	return c.Reshape(c.Dense(c.ApplyFilters(matrix, c.pixels(images), scaled)), with(images.Shape, 1, matrix.Dim(0))...)
}

func (c *call) pointwiseFilterGradient(x, gradient, filters *value) *value {
	out := c.Empty(array.Float32, filters.Dim(0), filters.Dim(1))
	x, gradient = c.pixels(x), c.pixels(gradient)
	for i := range x.Dim(0) {
		e := machine.Epilogue{Scaled: kernel.GemmRotated, Accumulate: i > 0}
		c.MatMulInto(out, gradient.At(0, i), x.At(0, i).Move(0, 1), e)
	}
	return c.Reshape(out, filters.Shape...)
}
