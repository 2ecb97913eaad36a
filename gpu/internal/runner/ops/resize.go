package ops

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

func resizeOperators() []operator {
	return []operator{single("Resize", resize), single("Upsample", resize)}
}

// A resampler describes the interpolation along one axis.
type resampler struct {
	axis, in, out int
	scale         float64
	start, end    float64 // of the region of interest, as fractions of the axis
}

// numbers returns the elements of an optional input.
func (c *call) numbers(i int) []float32 {
	if v := c.optional(i); v != nil && v.Len() > 0 {
		return c.Read(v).Cast(array.Float32).F
	}
	return nil
}

func (c *call) resamplers(x *value) (list []resampler) {
	roi, scales, sizes, axes := c.numbers(1), c.numbers(2), c.list("sizes", 3), c.Attribute("axes").Ints
	if c.opset < 11 {
		roi, scales = nil, roi
		if scales == nil {
			scales = c.Attribute("scales").Floats
		}
	}
	if axes == nil {
		axes = sequence(x.Rank())
	}
	c.choice("keep_aspect_ratio_policy", "stretch")
	if c.flag("antialias") {
		abort.Errorf("antialias is not supported")
	}
	if len(scales)+len(sizes) != len(axes) {
		abort.Errorf("expected either %d scales or %[1]d sizes", len(axes))
	}
	for i, axis := range axes {
		r := resampler{axis: x.Axis(axis), in: x.Dim(axis), end: 1}
		if c.Text("coordinate_transformation_mode", "") == "tf_crop_and_resize" {
			r.start, r.end = float64(roi[i]), float64(roi[len(axes)+i])
		}
		if scales != nil {
			r.scale, r.out = float64(scales[i]), int(float32(r.in)*scales[i])
		} else {
			r.scale, r.out = float64(sizes[i])/float64(r.in), sizes[i]
		}
		list = append(list, r)
	}
	return list
}

// coordinate returns the position in the input of output position i.
func (r resampler) coordinate(mode string, i int) float64 {
	x, last := float64(i), float64(r.in-1)
	switch {
	case mode == "asymmetric":
		return x / r.scale
	case mode == "tf_half_pixel_for_nn":
		return (x + 0.5) / r.scale
	case mode == "tf_crop_and_resize" && r.out == 1:
		return (r.start + r.end) / 2 * last
	case r.out == 1 && mode != "half_pixel":
		return 0
	case mode == "align_corners" || mode == "tf_crop_and_resize":
		return r.start*last + x*(r.end-r.start)*last/float64(r.out-1)
	}
	return (x+0.5)/r.scale - 0.5
}

func resize(c *call) *value {
	x, mode := c.in(0), c.choice("mode", "nearest", "linear", "cubic")
	transform := c.choice("coordinate_transformation_mode", "half_pixel", "pytorch_half_pixel", "align_corners",
		"asymmetric", "tf_half_pixel_for_nn", "tf_crop_and_resize")
	rounding := c.choice("nearest_mode", "round_prefer_floor", "round_prefer_ceil", "floor", "ceil")
	if c.opset < 11 {
		transform, rounding = "asymmetric", "floor"
	}
	inside := c.Scalar(array.Bool, 1)
	for _, r := range c.resamplers(x) {
		if r.out == r.in && r.scale == 1 && r.start == 0 && r.end == 1 {
			continue
		}
		at := func(i int) float64 { return r.coordinate(transform, i) }
		if mode == "nearest" {
			x = c.pick(x, r.axis, r.out, func(i int) int { return source("edge", nearest(rounding, at(i)), r.in) })
		} else {
			x = c.interpolate(x, r, at, mode == "cubic")
		}
		if transform == "tf_crop_and_resize" {
			valid := array.New(array.Bool, r.out)
			for i := range valid.I {
				valid.I[i] = array.FromBool(at(i) >= 0 && at(i) <= float64(r.in-1))
			}
			inside = c.mul(inside, c.along(c.Static(valid), x, r.axis))
		}
	}
	if transform == "tf_crop_and_resize" {
		x = c.where(inside, x, c.like(x, float64(c.Float("extrapolation_value", 0))))
	}
	return x
}

func nearest(rounding string, x float64) int {
	switch rounding {
	case "floor":
		return int(math.Floor(x))
	case "ceil":
		return int(math.Ceil(x))
	case "round_prefer_ceil":
		return int(math.Floor(x + 0.5))
	}
	return int(math.Ceil(x - 0.5))
}

// cubicWeight is Keys' cubic convolution kernel with the coefficient a, at a distance d of at most 2.
func cubicWeight(d, a float64) float64 {
	if d <= 1 {
		return ((a+2)*d-(a+3))*d*d + 1
	}
	return ((a*d-5*a)*d+8*a)*d - 4*a
}

// interpolate adds up the two or four neighbours of every output position, each gathered and weighted as a whole.
func (c *call) interpolate(x *value, r resampler, at func(i int) float64, cubic bool) *value {
	offsets, weigh := []int{0, 1}, func(d float64) float64 { return 1 - d }
	a := float64(c.Float("cubic_coeff_a", -0.75))
	if cubic {
		offsets, weigh = []int{-1, 0, 1, 2}, func(d float64) float64 { return cubicWeight(d, a) }
	}
	weights, excludeOutside := array.New(array.Float32, r.out, len(offsets)), c.flag("exclude_outside")
	for i, row := range slices.Collect(slices.Chunk(weights.F, len(offsets))) {
		var total float32
		for j, offset := range offsets {
			if p := math.Floor(at(i)) + float64(offset); !excludeOutside || p >= 0 && p < float64(r.in) {
				row[j] = float32(weigh(math.Abs(at(i) - p)))
			}
			total += row[j]
		}
		for j := range row {
			row[j] /= total
		}
	}
	// With the axis in front, the neighbours are whole rows.
	rows, table := c.Dense(c.cast(x, array.Float32).Move(r.axis, 0)), c.Static(weights)
	total := c.like(rows, 0)
	for j, offset := range offsets {
		y := c.pick(rows, 0, r.out, func(i int) int { return source("edge", nearest("floor", at(i))+offset, r.in) })
		total = c.add(c.mul(y, c.along(table.At(1, j), y, 0)).Donate(), total)
	}
	return c.cast(total.Move(0, r.axis), x.Type)
}
