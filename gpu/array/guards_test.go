package array_test

import (
	"math"
	"testing"

	"idlemesh/gpu/array"
)

func keepInside(x float64, isInside bool) float64 {
	if isInside {
		return x
	}
	return 1
}

func skipOutside(isOutside int32, x float64) float64 { return keepInside(x, isOutside == 0) }

// Every program here gives about the same finite sum wholly in float32 and wholly in float64.
func TestMaskGuardsInEveryForm(t *testing.T) {
	type matrix = *array.Array
	flat := func(a matrix) matrix { return a.Reshape(-1) }
	guards := map[string]func(a, mask matrix) matrix{
		"At":            func(a, m matrix) matrix { return a.At(m) },
		"AtFlat":        func(a, m matrix) matrix { return flat(a).At(flat(m)) },
		"AtPositions":   func(a, m matrix) matrix { return flat(a).At(m.Nonzero()) },
		"AtCoordinates": func(a, m matrix) matrix { p := m.Nonzero(); return a.At(p.FloorDiv(a.Dim(1)), p.Mod(a.Dim(1))) },
		"Take":          func(a, m matrix) matrix { return flat(a).Take(0, m.Nonzero().AsType(array.Int32)) },
		"Where":         func(a, m matrix) matrix { return array.Where(m, a, 1) },
		"WhereFlat":     func(a, m matrix) matrix { return array.Where(flat(m), flat(a), 1) },
		"WhereSlice":    func(a, m matrix) matrix { return array.Where(m.At("1:").T(), a.At("1:").T(), 1) },
		"WhereExpanded": func(a, m matrix) matrix { return array.Where(m.ExpandDims(-1), array.Stack(-1, a, a), 1) },
		"WhereRolled":   func(a, m matrix) matrix { return array.Where(m.Roll(0, 1).Or(false), a.Roll(0, 1), 1) },
		"WithFlat":      func(a, m matrix) matrix { return flat(a).With(1, flat(m).Not()) },
		"WithPositions": func(a, m matrix) matrix { return flat(a).With(1, m.Not().Nonzero()) },
		"Mul":           func(a, m matrix) matrix { return a.Mul(m) },
		"MulFlat":       func(a, m matrix) matrix { return flat(m).Mul(flat(a)) },
		"MulIntegers":   func(a, m matrix) matrix { return a.Mul(m.AsType(array.Uint8)) },
		"MulFloats":     func(a, m matrix) matrix { return a.Mul(m.AsType(array.Float64)) },
		"Map":           func(a, m matrix) matrix { return array.Map(keepInside, a, m) },
		"MapFlat":       func(a, m matrix) matrix { return array.Map(skipOutside, flat(m.Not()), flat(a)) },
	}
	same := func(a matrix) matrix { return a }
	wide := func(a matrix) matrix { return a.Mul(vector(1.0)) }
	forms := map[string]func(matrix) matrix{
		"itself": same, "doubled": func(a matrix) matrix { return a.Add(a) }, "wide": wide,
	}
	for guardName, guard := range guards {
		for formName, form := range forms {
			for _, n := range []int{27, 53, 75} {
				for _, compare := range []func(matrix, array.Operand) matrix{matrix.Greater, matrix.GreaterEqual} {
					run := func(start func(matrix) matrix) (float64, error) {
						x := start(array.Linspace(-1, 1, n))
						r := array.Full(1).Sub(x.Square()).Sub(x.Square().ExpandDims(1))
						roots := wide(guard(form(r), compare(r, 0))).Sqrt()
						sums, err := roots.Mul(roots.NotEqual(1)).Sum().Float64s()
						if err != nil {
							return 0, err
						}
						return sums[0], nil
					}
					want := must(run(func(a matrix) matrix { return a.AsType(array.Float64) }))
					have, err := run(same)
					if err != nil || !(math.Abs(have-want) < 1e-5) {
						t.Errorf("%s of r %s, at size %d: the sum is %v (%v), want %v", guardName, formName, n, have, err, want)
					}
				}
			}
		}
	}
}

func TestEveryComparisonGuards(t *testing.T) {
	type matrix = *array.Array
	wide := func(a matrix) matrix { return a.Mul(vector(1.0)) }
	for n := 11; n < 200; n += 10 {
		check := func(name string, roots matrix) {
			if got := roots.Sum().IsFinite().String(); got != "true" {
				t.Errorf("%s, at size %d: finite is %s", name, n, got)
			}
		}
		for _, limit := range []float64{0.1, 0.3, 0.7} {
			x := array.Linspace(-1, 1, n)
			check("untyped floats", wide(array.Where(x.GreaterEqual(limit), x.Sub(limit), 0)).Sqrt())
			x = array.Linspace(-1, 1, n)
			check("untyped floats in float64", array.Where(x.GreaterEqual(limit), wide(x).Sub(limit).Sqrt(), 0))
			d := array.Linspace(-1, 1, n).Square().Sqrt()
			check("a threshold in float64", array.Where(d.Less(vector(limit)), vector(limit).Sub(d).Sqrt(), 0))
			d = array.Linspace(-1, 1, n).Square().Sqrt()
			check("a flat array", vector(limit).Sub(d.Reshape(1, -1).At(d.LessEqual(limit).Reshape(1, -1))).Sqrt())
		}
	}
	x := array.Linspace(-1, 1, 75)
	r := array.Full(1).Sub(x.Square()).Sub(x.Square().ExpandDims(1))
	data := array.FromSlice(make([]float32, r.Size())).Reshape(r.Shape()...)
	mask := r.Greater(0).And(data.Equal(0))
	checkExamples(t, []example{
		{wide(r).Sqrt().Reshape(-1).At(mask.Nonzero()), "would exclude"},
		{array.Where(mask, wide(r).Sqrt(), 0).Sum().IsFinite(), "bool true"},
		{array.Where(mask.Not().Or(data), 0, wide(r).Log()).Sum().IsFinite(), "bool true"},
		{wide(array.Where(mask, r.Sign(), 1)).Sub(0.5).Abs().Sub(0.5).Abs().Max().Less(1e-15), "bool true"},
		{wide(r).Mul(mask).Sub(array.Where(mask, r, 0)).Abs().Max().Less(1e-15), "bool true"},
	})
}
