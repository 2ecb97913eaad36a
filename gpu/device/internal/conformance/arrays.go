package conformance

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

var (
	registerTypes = []kernel.DType{kernel.F32, kernel.F64, kernel.I32, kernel.U32, kernel.I64, kernel.U64}
	elementTypes  = slices.Concat(registerTypes, []kernel.DType{kernel.I8, kernel.U8, kernel.I16, kernel.U16})
)

// Arrays returns cases that require the reference device's bits of the array kernels.
func Arrays() (all []Case) {
	const programs = 400
	for seed := range uint64(programs) {
		c := RandomMap(seed)
		all = append(all, Compared(fmt.Sprint(selftest.Describe(c), "/", seed), selftest.Wild, c))
	}
	for _, c := range slices.Concat(axisCommands(), productCommands(), transformCommands(), factorCommands()) {
		all = append(all, Compared(selftest.Describe(c)+"/ordinary", selftest.Ordinary, c))
		if size, _ := c.Layout(); size[1] < 8<<10 {
			all = append(all, Compared(selftest.Describe(c)+"/wild", selftest.Wild, c),
				Compared(selftest.Describe(c)+"/zeros", selftest.Zeros, c))
		}
	}
	return all
}

func pick[T any](rng *rand.Rand, all ...T) T { return all[rng.IntN(len(all))] }

// RandomMap returns a valid ArrayMap command with any types, strides and program.
func RandomMap(seed uint64) kernel.Command {
	rng := rand.New(rand.NewPCG(seed, 0))
	for {
		g := mapGenerator{rng: rng}
		c := g.command()
		if len(g.code) <= kernel.MaxProgram && new(kernel.MapProgram).Decode(&c) == "" {
			return c
		}
	}
}

// A mapGenerator writes a program, which may exceed the limits.
type mapGenerator struct {
	rng    *rand.Rand
	code   []byte
	inputs [3]kernel.Operand
	isUsed [3]bool
}

func (g *mapGenerator) command() kernel.Command {
	lengths := pick(g.rng, [][4]uint32{{1, 1, 1, 300}, {1, 1, 5, 67}, {2, 3, 7, 5}, {1, 1, 2, 531}, {1, 1, 1, 1}}...)
	c := kernel.Command{M: lengths[0], N: lengths[1], K: lengths[2], L: lengths[3]}
	for operand := range 4 {
		var flags uint16
		g.code, flags = kernel.AppendStrides(g.code, operand, &lengths, g.strides(lengths, operand == 0))
		c.Flags |= flags
	}
	c.Dst.Type = pick(g.rng, elementTypes...)
	if c.Dst.Type.ElementSize() < 4 {
		g.code = append(g.code, byte(g.rng.IntN(4)))
	}
	g.value(c.Dst.Type.Register(), 1+g.rng.IntN(3))
	c.A, c.B, c.C = g.inputs[0], g.inputs[1], g.inputs[2]
	return selftest.WithProgram(c, g.code)
}

// strides returns mostly packed strides, with some gaps. An input may also repeat elements, or be transposed.
func (g *mapGenerator) strides(lengths [4]uint32, isDst bool) *[4]uint32 {
	order, strides, packed := []int{3, 2, 1, 0}, new([4]uint32), uint32(1)
	if !isDst && g.rng.IntN(6) == 0 {
		order = g.rng.Perm(len(order))
	}
	for _, axis := range order {
		switch g.rng.IntN(8) {
		case 0:
			packed += 2
		case 1:
			if !isDst {
				continue
			}
		}
		strides[axis] = packed
		packed *= lengths[axis]
	}
	return strides
}

// value appends an expression of a register type.
func (g *mapGenerator) value(t kernel.DType, depth int) {
	if depth == 0 {
		g.leaf(t)
		return
	}
	switch choice := g.rng.IntN(8); {
	case choice == 0:
		g.value(pick(g.rng, registerTypes...), depth-1)
		g.convert(pick(g.rng, elementTypes...), t)
	case choice == 1:
		g.value(kernel.I32, depth-1)
		g.value(t, depth-1)
		g.value(t, depth-1)
		g.code = append(g.code, kernel.MapSelect)
	case choice <= 4 && t.IsFloat():
		g.value(t, depth-1)
		g.code = append(g.code, kernel.MapUnary+byte(pick(g.rng, kernel.Neg, kernel.Abs, kernel.Sqrt, kernel.Exp,
			kernel.Log, kernel.Sin, kernel.Cos, kernel.Tanh, kernel.Sigmoid, kernel.Erf, kernel.Floor, kernel.Ceil,
			kernel.Round, kernel.Sign)))
	default:
		f, operands := 1+g.rng.Uint32N(kernel.Angle), t
		if kernel.IsComparison(f) {
			operands = pick(g.rng, registerTypes...)
		}
		g.value(operands, depth-1)
		if g.rng.IntN(8) == 0 {
			g.code = append(g.code, kernel.MapDup)
		} else {
			g.value(operands, depth-1)
		}
		g.code = append(g.code, kernel.MapBinary+byte(f))
		if kernel.IsComparison(f) {
			g.convert(t)
		}
	}
}

func (g *mapGenerator) convert(types ...kernel.DType) {
	for _, t := range types {
		g.code = append(g.code, kernel.MapCast+byte(t))
	}
}

func (g *mapGenerator) leaf(t kernel.DType) {
	input := g.rng.IntN(len(g.inputs))
	switch g.rng.IntN(8) {
	case 0:
		g.code = append(g.code, kernel.MapIndex, byte(g.rng.IntN(100)))
		g.convert(t)
	case 1, 2:
		small := float64(g.rng.IntN(80) - 10)
		bits := pick(g.rng, uint64(int64(small)), g.rng.Uint64(), uint64(int64(int32(g.rng.Uint32()))))
		x := pick(g.rng, small, small/4, g.rng.NormFloat64())
		if t == kernel.F64 {
			bits = math.Float64bits(x)
		} else if t == kernel.F32 {
			bits = uint64(math.Float32bits(float32(x)))
		}
		g.code = kernel.AppendConstant(g.code, t, bits&(math.MaxUint64>>(64-8*t.ElementSize())))
	default:
		if !g.isUsed[input] {
			g.inputs[input].Type, g.isUsed[input] = pick(g.rng, t, t, pick(g.rng, elementTypes...)), true
		}
		g.code = kernel.AppendLoad(g.code, input, pick(g.rng, 0, 0, 3, 200))
		if g.inputs[input].Type != t {
			g.convert(t)
		}
	}
}

// axisCommands returns reductions, scans, sorts, gathers and scatters, whose shapes take each path of the CPU.
func axisCommands() (all []kernel.Command) {
	rng, of := rand.New(rand.NewPCG(1, 0)), selftest.OfType
	shapes := [][3]uint32{{3, 1100, 1}, {21, 5, 1}, {9, 37, 3}, {2, 19, 37}, {1, 3, 600}, {2, 48, 1}}
	for _, t := range registerTypes {
		for _, f := range []kernel.Function{kernel.Plus, kernel.Times, kernel.Least, kernel.Most} {
			for _, op := range []kernel.Op{kernel.ArrayReduce, kernel.ArrayReduce, kernel.ArrayScan} {
				s := pick(rng, shapes...)
				all = append(all, kernel.Command{
					Op: op, Dst: of(t), A: of(pick(rng, t, pick(rng, elementTypes...))), M: s[0], N: s[1], K: s[2],
					Params: [10]uint32{kernel.ArrayFunction: f},
				})
			}
		}
		for flags := range uint16(4) {
			s := pick(rng, [][3]uint32{{3, 300, 300}, {2, 700, 5}, {9, 1, 1}, {5, 20, 20}, {1, 2100, 2000}}...)
			all = append(all, kernel.Command{Op: kernel.ArraySort, Flags: flags, A: of(t), M: s[0], N: s[1], K: s[2]},
				kernel.Command{Op: kernel.ArraySearch, Flags: flags & kernel.AfterEqual, A: of(t), N: 301, L: s[2]})
		}
		all = append(all, kernel.Command{
			Op: kernel.ArrayScatter, Flags: kernel.Accumulate, A: of(t), B: of(kernel.I64),
			N: 70, K: pick[uint32](rng, 1, 3), L: 5,
		})
	}
	for _, s := range shapes {
		all = append(all, kernel.Command{
			Op: kernel.ArrayReduce, Dst: of(kernel.F64), A: of(kernel.F64), B: selftest.Present, M: s[0], N: s[1], K: s[2],
			Params: [10]uint32{kernel.ArrayFunction: kernel.Plus},
		})
	}
	for _, t := range elementTypes {
		for _, k := range []uint32{1, 131} {
			c := kernel.Command{Op: kernel.ArrayScatter, A: of(t), B: of(pick(rng, kernel.I32, kernel.I64)), N: 13, K: k, L: 4}
			all = append(all, c)
			c.Op, c.M = kernel.ArrayGather, 3
			all = append(all, c)
		}
	}
	return all
}

func productCommands() (all []kernel.Command) {
	for _, t := range []kernel.DType{kernel.F64, kernel.I64} {
		all = append(all, selftest.Product(t, 67, 35, 17, 1, false, false), selftest.Product(t, 5, 70, 515, 1, true, false),
			selftest.Product(t, 101, 3, 9, 2, false, true), selftest.Product(t, 1, 1, 1, 1, true, true))
		for _, sides := range [][10]uint32{{1, 700, 1, 300}, {21, 33, 3, 4}, {3, 3, 3, 3}} {
			all = append(all, kernel.Command{
				Op: kernel.ArrayCorrelate, Dst: selftest.OfType(t), M: 2, N: 3, K: 2, Params: sides,
			})
		}
	}
	return all
}

func transformCommands() (all []kernel.Command) {
	for _, t := range []kernel.DType{kernel.F32, kernel.F64} {
		real := selftest.Transform(t, 0, 3, 50, 1, 1)
		real.B = kernel.Operand{}
		all = append(all, real, selftest.Transform(t, 0, 17, 90, 1, 1), selftest.Transform(t, 0, 1, 1024, 1, 1),
			selftest.Transform(t, 0, 2, 16, 19, 1), selftest.Transform(t, kernel.Twiddle, 2, 12, 32, 1),
			selftest.Transform(t, kernel.Twiddle, 2, 6, 5, 18), selftest.Transform(t, kernel.Twiddle, 3, 1, 2, 1))
		for _, s := range [][3]uint32{{19, 1, 1}, {2, 35, 1}, {2, 3, 37}, {3, 7, 2}} {
			for _, flags := range []uint16{kernel.FromPairs, kernel.FromPairs | kernel.Twiddle, kernel.ToPairs} {
				all = append(all, selftest.Transform(t, flags, s[0], 18, s[1], s[2]))
			}
			for _, flags := range []uint16{0, kernel.Inverse} {
				all = append(all, kernel.Command{
					Op: kernel.ArrayUntangle, Flags: flags, Dst: selftest.OfType(t), M: s[0], N: s[1], L: s[2],
				})
			}
		}
	}
	return all
}

func factorCommands() []kernel.Command {
	all := []kernel.Command{
		{Op: kernel.ArrayCholesky, N: 1}, {Op: kernel.ArrayCholesky, N: 64}, {Op: kernel.ArrayLU, N: 32, K: 300},
		{Op: kernel.ArrayLU, N: 5, K: 5}, {Op: kernel.ArrayQR, M: 2, N: 32, K: 70}, {Op: kernel.ArrayQR, M: 1, N: 5, K: 5},
		{Op: kernel.ArrayJacobi, M: 1, Params: [10]uint32{kernel.JacobiTolerance: math.Float32bits(0.01)}},
	}
	for flags := range uint16(4) {
		all = append(all, kernel.Command{Op: kernel.ArraySolve, Flags: flags, M: 2, N: 64 - 20*uint32(flags), K: 270})
	}
	return all
}
