package selftest

import (
	"encoding/binary"
	"math"

	"idlemesh/gpu/kernel"
)

// OfType returns an operand that Case.Add is to create.
func OfType(t kernel.DType) kernel.Operand { return kernel.Operand{Type: t} }

// WithProgram returns an ArrayMap command with the given bytes as its Params.
func WithProgram(c kernel.Command, code []byte) kernel.Command {
	var all [kernel.MaxProgram]byte
	copy(all[:], code)
	c.Op = kernel.ArrayMap
	for i := range c.Params {
		c.Params[i] = binary.LittleEndian.Uint32(all[4*i:])
	}
	return c
}

// Transform returns an ArrayFFT command with a complex input.
func Transform(t kernel.DType, flags uint16, m, n, k, l uint32) kernel.Command {
	c := kernel.Command{Op: kernel.ArrayFFT, Flags: flags, Dst: OfType(t), M: m, N: n, K: k, L: l}
	if flags&kernel.FromPairs == 0 {
		c.B = Present
	}
	return c
}

// Product returns an ArrayGemm command whose operands are row-major or transposed.
func Product(t kernel.DType, m, n, k, batches uint32, transposesA, transposesB bool) kernel.Command {
	strides := func(rows, columns uint32, isTransposed bool) []uint32 {
		if isTransposed {
			return []uint32{rows * columns, 1, rows}
		}
		return []uint32{rows * columns, columns, 1}
	}
	c := kernel.Command{Op: kernel.ArrayGemm, Dst: OfType(t), M: m, N: n, K: k, L: batches}
	copy(c.Params[kernel.ArrayGemmStridesA:], strides(m, k, transposesA))
	copy(c.Params[kernel.ArrayGemmStridesB:], strides(k, n, transposesB))
	return c
}

// arrayCommands returns small commands of the array kernels, which reach each of the CPU's primitives.
func arrayCommands() []kernel.Command {
	const f64 = kernel.F64
	sum := [10]uint32{kernel.ArrayFunction: kernel.Plus}
	return append(mapCommands(),
		kernel.Command{Op: kernel.ArrayReduce, Dst: OfType(f64), A: OfType(f64), B: Present, M: 2, N: 70, K: 1, Params: sum},
		kernel.Command{Op: kernel.ArrayReduce, Dst: OfType(f64), A: OfType(kernel.F32), M: 2, N: 19, K: 3, Params: sum},
		kernel.Command{Op: kernel.ArrayScan, Dst: OfType(f64), M: 2, N: 19, K: 3, Params: sum},
		kernel.Command{Op: kernel.ArraySort, Flags: kernel.Positions, A: OfType(f64), M: 2, N: 37, K: 30},
		kernel.Command{Op: kernel.ArrayGather, A: OfType(kernel.I16), B: OfType(kernel.I64), M: 2, N: 9, K: 3, L: 4},
		kernel.Command{
			Op: kernel.ArrayScatter, Flags: kernel.Accumulate, A: OfType(f64), B: OfType(kernel.I32), N: 19, K: 2, L: 4,
		},
		kernel.Command{Op: kernel.ArraySearch, A: OfType(f64), N: 21, L: 9},
		Product(f64, 7, 9, 263, 1, false, false),
		kernel.Command{Op: kernel.ArrayCorrelate, Dst: OfType(f64), M: 1, N: 1, K: 2, Params: [10]uint32{5, 9, 2, 3}},
		Transform(kernel.F32, 0, 16, 24, 1, 1), Transform(kernel.F32, kernel.Twiddle, 1, 10, 3, 1),
		Transform(f64, 0, 8, 24, 1, 1), Transform(f64, kernel.Twiddle, 1, 10, 3, 1),
		Transform(kernel.F32, kernel.FromPairs|kernel.ToPairs, 1, 2, 16, 1),
		Transform(f64, kernel.FromPairs|kernel.ToPairs, 1, 2, 8, 1),
		kernel.Command{Op: kernel.ArrayUntangle, M: 1, N: 20, L: 1},
		kernel.Command{Op: kernel.ArrayUntangle, Flags: kernel.Inverse, Dst: OfType(f64), M: 1, N: 20, L: 1},
		kernel.Command{Op: kernel.ArrayCholesky, N: 3}, kernel.Command{Op: kernel.ArraySolve, M: 1, N: 5, K: 3},
		kernel.Command{Op: kernel.ArrayLU, N: 4, K: 19}, kernel.Command{Op: kernel.ArrayQR, M: 1, N: 3, K: 19},
		kernel.Command{Op: kernel.ArrayJacobi, M: 1, Params: [10]uint32{kernel.JacobiTolerance: math.Float32bits(4)}},
	)
}

// mapCommands returns a command for each function and each conversion.
func mapCommands() (all []kernel.Command) {
	const a, b = kernel.MapLoad, kernel.MapLoad + 1
	add := func(to, from kernel.DType, code ...byte) {
		c := kernel.Command{Dst: OfType(to), A: OfType(from), M: 1, N: 1, K: 1, L: 32}
		if code[len(code)-1] >= kernel.MapBinary || code[len(code)-1] == kernel.MapSelect {
			c.B = c.A
		}
		all = append(all, WithProgram(c, code))
	}
	for _, t := range []kernel.DType{kernel.F32, kernel.F64, kernel.I32, kernel.U32, kernel.I64, kernel.U64} {
		add(t, t, a, b, kernel.MapBinary+byte(kernel.Less), a, b, kernel.MapSelect)
		for f := kernel.Plus; f <= kernel.ShiftRight; f++ {
			result := t
			if kernel.IsComparison(f) {
				result = kernel.I32
			}
			isSameAsSigned := (t == kernel.U32 || t == kernel.U64) && f != kernel.ShiftRight
			if f != kernel.PReLU && (f <= kernel.Modulo || !t.IsFloat()) && !isSameAsSigned {
				add(result, t, a, b, kernel.MapBinary+byte(f))
			}
		}
	}
	add(kernel.F64, kernel.F64, a, b, kernel.MapBinary+byte(kernel.Angle))
	for _, f := range []kernel.Function{
		kernel.Neg, kernel.Abs, kernel.Sqrt, kernel.Exp, kernel.Log, kernel.Sin, kernel.Cos, kernel.Tanh, kernel.Floor,
		kernel.Ceil, kernel.Round,
	} {
		add(kernel.F64, kernel.F64, a, kernel.MapUnary+byte(f))
	}
	types := []kernel.DType{kernel.F32, kernel.F64, kernel.I32, kernel.I64}
	for _, from := range types {
		for _, to := range types {
			add(to, from, a, kernel.MapCast+byte(to))
		}
	}
	add(kernel.U8, kernel.U8, 0, a)
	return all
}
