package array

import (
	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/array/internal/own"
	"idlemesh/gpu/kernel"
)

// binary converts a and x to a common type, promoted to at least the type least, and applies f to them.
func (a *Array) binary(x Operand, least DType, f func(a, b *Array) *Array) *Array {
	return try(func() *Array { return f(a.pair(x, least)) })
}

// combineParts applies a binary function of the kernel to the corresponding parts of two arrays of one type.
func combineParts(f kernel.Function, a, b *Array) *Array {
	out := new(struct { // This is the commonest operation, and an allocation is a quarter of its cost.
		Array
		first lazy.Tensor
	})
	out.dtype = a.dtype
	out.bounds = a.bounds
	out.origin = a.origin.with(b.origin)
	out.addPart(a.parts[0].CombineIn(&out.first, f, b.parts[0]))
	if len(a.parts) > 1 {
		out.addPart(a.parts[1].Combine(f, b.parts[1]))
	}
	return &out.Array
}

// combine adds, subtracts or multiplies two arrays of one type. The operation is given twice: as the built-in kernel's
// function f for narrow types, and as the own kernel's op for wide types.
func combine(f kernel.Function, op own.Op, a, b *Array) *Array {
	switch {
	case a.dtype == Int32:
		return combineIntegers(f, a, b)
	case a.wide != nil:
		return combineWide(op, a, b)
	}
	return combineParts(f, a, b)
}

// Add returns a + x. For two booleans, that is Or.
func (a *Array) Add(x Operand) *Array {
	return a.binary(x, Bool, func(a, b *Array) *Array {
		if a.dtype == Bool {
			return a.Or(b)
		}
		return combine(kernel.Plus, own.Add, a, b)
	})
}

// Sub returns a - x.
func (a *Array) Sub(x Operand) *Array {
	return a.binary(x, Bool, func(a, b *Array) *Array {
		if a.dtype == Bool {
			noticeBooleans()
			a, b = a.as(Int32), b.as(Int32)
		}
		return combine(kernel.Minus, own.Sub, a, b)
	})
}

// Mul returns a·x, element by element.
func (a *Array) Mul(x Operand) *Array {
	if b, ok := x.(*Array); ok && a.isReal() && !b.isReal() {
		a, x = b, a
	}
	if !a.isReal() {
		return a.then(func() *Array { return mulComplex(a, toArray(x)) })
	}
	return a.binary(x, Bool, func(a, b *Array) *Array {
		if a.dtype == Complex64 {
			return mulComplex(a, b)
		}
		return combine(kernel.Times, own.Mul, a, b)
	})
}

// Scale returns a·factor. Unlike Mul, it always gives floats.
func (a *Array) Scale(factor float64) *Array { return a.Mul(factor) }

// Div returns a/x. It gives floats for integers too.
func (a *Array) Div(x Operand) *Array {
	if !a.isReal() {
		return a.then(func() *Array { return divComplex(a, toArray(x)) })
	}
	return a.binary(x, Float32, func(a, b *Array) *Array {
		switch a.dtype {
		case Complex64:
			return divComplex(a, b)
		case Float64:
			return a.call(own.Quotient, a, b)
		}
		return combineParts(kernel.Over, a, b)
	})
}

// Neg returns -a.
func (a *Array) Neg() *Array {
	return a.then(func() *Array {
		switch a.dtype {
		case Bool:
			noticeBooleans()
		case Uint32, Uint64:
			return a.operand(0, Bool).Sub(a)
		}
		return a.Mul(-1)
	})
}

// Square returns a·a.
func (a *Array) Square() *Array { return a.Mul(a) }
