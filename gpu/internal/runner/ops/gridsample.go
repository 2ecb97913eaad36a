package ops

import (
	"math"
	"slices"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

// A gridSampler finds the pixels from which GridSample interpolates, and their weights.
type gridSampler struct {
	sizes   []int // of the spatial axes
	taps    int   // along each axis
	padding string
	aligned bool
}

// gridSample computes positions in the module, and gathers and weighs all channels on the device.
func gridSample(c *call) *value {
	x, grid := c.float(0), c.float(1)
	if x.Rank() < 3 || x.Rank() > 5 || grid.Rank() != x.Rank() || grid.Dim(-1) != x.Rank()-2 || grid.Dim(0) != x.Dim(0) {
		abort.Errorf("a grid of shape %v does not match shape %v", grid.Shape, x.Shape)
	}
	mode := strings.TrimPrefix(c.choice("mode", "linear", "nearest", "cubic", "bilinear", "bicubic"), "bi")
	s := gridSampler{sizes: x.Shape[2:], taps: 1 << slices.Index([]string{"nearest", "linear", "cubic"}, mode),
		padding: c.choice("padding_mode", "zeros", "border", "reflection"), aligned: c.flag("align_corners")}
	// The last row stands for the padding, since a weight of zero would turn an infinite pixel into NaN.
	pixels := c.padAxis(c.matrix(x.Move(1, -1), -1), 0, 0, 1, c.like(x, 0))
	found := c.Compute(func(in []*array.Array) []*array.Array { return s.locate(in[0]) }, grid)
	y := c.sum(c.mul(c.Gather(pixels, 0, found[0]), found[1].Unsqueeze(2)), 1<<1)
	return c.Reshape(y, with(grid.Shape, grid.Rank()-1, x.Dim(1))...).Move(-1, 1)
}

// locate returns the pixels for each point of the grid, with -1 for padding, and their weights.
func (s gridSampler) locate(grid *array.Array) []*array.Array {
	axes := len(s.sizes)
	points, corners := grid.Len()/axes, array.Count(slices.Repeat([]int{s.taps}, axes))
	pixels, weights := array.New(array.Int64, points, corners), array.New(array.Float32, points, corners)
	for i := range pixels.I {
		point, corner := i/corners, i%corners
		pixel, weight := point/(points/grid.Shape[0]), 1.0
		for axis, size := range s.sizes { // A point lists its coordinates from the last axis to the first.
			at, w := s.tap(grid.F[(point+1)*axes-1-axis], size, corner%s.taps)
			pixel = pixel*size + at
			weight *= w
			corner /= s.taps
			if at < 0 {
				pixel, weight = -1, 0
				break
			}
		}
		pixels.I[i], weights.F[i] = int64(pixel), float32(weight)
	}
	return []*array.Array{pixels, weights}
}

// tap returns the position along an axis, or -1, and the weight of the i-th pixel around a coordinate from -1 to 1.
func (s gridSampler) tap(coordinate float32, size, i int) (int, float64) {
	last := float64(size - 1)
	x, low, high := float64((float32((coordinate+1)*float32(size))-1)/2), -0.5, last+0.5
	if s.aligned {
		x, low, high = float64((coordinate+1)/2*float32(last)), 0, last
	}
	at, weight := math.RoundToEven(x), 1.0
	if s.taps > 1 {
		at = math.Floor(x) + float64(i+1-s.taps/2)
		weight = 1 - math.Abs(x-at)
		if s.taps > 2 {
			weight = cubicWeight(math.Abs(x-at), -0.75)
		}
	}
	if s.padding == "reflection" && high > low {
		at = high - math.Abs(math.Mod(math.Abs(at-low), 2*(high-low))-(high-low))
	} else if s.padding != "zeros" {
		at = min(max(at, 0), last)
	}
	if !(at >= 0 && at <= last) {
		return -1, 0
	}
	return int(at), weight
}
