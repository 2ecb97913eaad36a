package maps

import (
	"fmt"
	"math"
	"strings"

	"idlemesh/gpu/array"
)

// TypesReport computes in every type, and returns one line for each result. The differential test checks
// the native results, and the sandbox must give the same.
func TypesReport() string {
	var report strings.Builder
	show := func(results ...*array.Array) {
		for _, a := range results {
			fmt.Fprintln(&report, a.DType(), strings.ReplaceAll(a.String(), "\n", ""))
		}
	}
	floats := array.FromSlice([]float64{0.3, -2.5, 1000, 0, 1e-310, -1e300, math.Inf(1), math.NaN()})
	for _, a := range []*array.Array{
		array.FromSlice([]uint32{3, 0x7fa00001, 7, 0, 31, 32, math.MaxUint32, 1}),
		array.FromSlice([]int64{3, math.MinInt64, 7, 0, -1, 64, math.MaxInt64, 1<<53 + 1}),
		array.FromSlice([]uint64{3, 1 << 63, 7, 0, 63, 64, math.MaxUint64, 0x7fa000017fa00001}),
		floats, floats.AsType(array.Float32), array.FromSlice([]int8{3, -128, 7, 0, -1, 8, 127, 1}),
	} {
		b, long := a.Roll(0, 3), array.Concat(0, a, a.Flip(0), a.Add(1), a, a).Clip(0, 99)
		show(a.Add(b), a.Sub(b), a.Mul(b), a.Div(b), a.FloorDiv(b), a.Mod(b), a.Pow(3), a.Minimum(b), a.Maximum(b),
			a.Equal(b), a.NotEqual(3), a.Less(b), a.LessEqual(7), array.Where(a.Less(b), a, 5), a.ArgSort(0),
			long.Sum(), long.Reshape(4, 10).Max(0), long.CumSum(0), a.Reshape(2, 4).MatMul(b.Reshape(4, 2)),
			a.AddAt(b, array.Arange(8).Mod(3)))
		for t := array.Bool; t <= array.Complex128; t++ {
			show(a.AsType(t))
		}
	}
	small := array.FromSlice([]int32{5, -1, math.MinInt32, math.MaxInt32, 1 << 16})
	for _, t := range []array.DType{array.Int32, array.Uint32, array.Int64, array.Uint64} {
		a := small.AsType(t)
		b := a.Flip(0)
		show(a.BitAnd(b), a.BitOr(b), a.BitXor(0x1234567), a.BitNot(), a.ShiftLeft(b), a.ShiftRight(3))
	}
	x := floats
	show(array.Full(0.1).AsType(array.Float64), x.Abs(), x.Sign(), x.Floor(), x.Ceil(), x.Round(), x.Sqrt(), x.Cbrt(),
		x.Exp(), x.Expm1(), x.Log(), x.Log1p(), x.Log2(), x.Log10(), x.Sin(), x.Cos(), x.Tan(), x.Tanh(), x.Erf(),
		x.Sigmoid(), x.ArcTan2(-1), x.Hypot(2))
	return report.String()
}
