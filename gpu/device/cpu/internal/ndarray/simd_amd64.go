package ndarray

import (
	"sync"

	"idlemesh/gpu/kernel"
)

//go:generate go run -C ../../asm ./ndarray -out ../internal/ndarray/vector_amd64.s -stubs ../internal/ndarray/vector_amd64.go -pkg ndarray

type byFunction = map[kernel.Function]primitive

// simdPrimitives returns the primitives for AVX2 and FMA. The rare ones stay in plain Go.
var simdPrimitives = sync.OnceValue(func() *primitives {
	p := new(*plainPrimitives())
	set := func(all byFunction, types ...kernel.DType) {
		for _, t := range types {
			for f, assembly := range all {
				p.binary[t][f] = assembly
			}
		}
	}
	set(byFunction{
		kernel.Plus: addF32, kernel.Minus: subF32, kernel.Times: mulF32, kernel.Over: divF32, kernel.Least: minF32,
		kernel.Most: maxF32, kernel.Equal: eqF32, kernel.NotEqual: neF32, kernel.Less: ltF32, kernel.LessOrEqual: leF32,
	}, kernel.F32)
	set(byFunction{
		kernel.Plus: addF64, kernel.Minus: subF64, kernel.Times: mulF64, kernel.Over: divF64, kernel.Least: minF64,
		kernel.Most: maxF64, kernel.Equal: eqF64, kernel.NotEqual: neF64, kernel.Less: ltF64, kernel.LessOrEqual: leF64,
	}, kernel.F64)
	set(byFunction{
		kernel.Plus: addI32, kernel.Minus: subI32, kernel.Times: mulI32, kernel.Equal: eqI32, kernel.NotEqual: neI32,
		kernel.BitAnd: andI32, kernel.BitOr: orI32, kernel.BitXor: xorI32, kernel.ShiftLeft: shlI32,
	}, kernel.I32, kernel.U32)
	set(byFunction{
		kernel.Plus: addI64, kernel.Minus: subI64, kernel.Times: mulI64, kernel.Equal: eqI64, kernel.NotEqual: neI64,
		kernel.BitAnd: andI64, kernel.BitOr: orI64, kernel.BitXor: xorI64, kernel.ShiftLeft: shlI64,
	}, kernel.I64, kernel.U64)
	set(byFunction{
		kernel.Least: minI32, kernel.Most: maxI32, kernel.Less: ltI32, kernel.LessOrEqual: leI32, kernel.ShiftRight: sarI32,
	}, kernel.I32)
	set(byFunction{
		kernel.Least: minI64, kernel.Most: maxI64, kernel.Less: ltI64, kernel.LessOrEqual: leI64, kernel.ShiftRight: sarI64,
	}, kernel.I64)
	p.binary[kernel.U32][kernel.ShiftRight], p.binary[kernel.U64][kernel.ShiftRight] = shrI32, shrI64
	for f, assembly := range (byFunction{
		kernel.Neg: negF64, kernel.Abs: absF64, kernel.Sqrt: sqrtF64, kernel.Floor: floorF64, kernel.Ceil: ceilF64,
		kernel.Round: roundF64,
	}) {
		p.unary[f] = assembly
	}
	for types, assembly := range map[[2]kernel.DType]primitive{
		{kernel.U8, kernel.I32}: fromU8, {kernel.I32, kernel.U8}: toU8, {kernel.I32, kernel.I8}: toU8,
		{kernel.I32, kernel.I64}: fromI32toI64, {kernel.I64, kernel.I32}: fromI64toI32,
		{kernel.I32, kernel.F32}: fromI32toF32, {kernel.F32, kernel.I32}: fromF32toI32,
		{kernel.I32, kernel.F64}: fromI32toF64, {kernel.F64, kernel.I32}: fromF64toI32,
		{kernel.F32, kernel.F64}: fromF32toF64, {kernel.F64, kernel.F32}: fromF64toF32,
		{kernel.I64, kernel.F64}: fromI64toF64,
	} {
		p.convert[types[0]][types[1]] = assembly
	}
	p.choose = [typeCount]primitive{
		kernel.F32: select32, kernel.I32: select32, kernel.U32: select32,
		kernel.F64: select64, kernel.I64: select64, kernel.U64: select64,
	}
	p.canonical[kernel.F32], p.canonical[kernel.F64] = canonicalF32, canonicalF64
	p.fma, p.polynomial, p.chain, p.multiplyTile = fmaF64, polynomialF64, chainF64, multiplyTileF64
	type pass = func(m, s int, x, y, roots *byte)
	p.transforms[kernel.F32] = transformPrimitives{
		[...]pass{2: pass2F32, pass3F32, pass4F32, pass5F32}, rotateF32, transposeF32,
		copyLinesAVX, splitF32, mergeF32, untangleF32,
	}
	p.transforms[kernel.F64] = transformPrimitives{
		[...]pass{2: pass2F64, pass3F64, pass4F64, pass5F64}, rotateF64, transposeF64,
		copyLinesAVX, splitF64, mergeF64, untangleF64,
	}
	return p
})
