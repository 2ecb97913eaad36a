package array

import (
	"idlemesh/gpu/array/internal/routine"
	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

// Factor is how package linalg runs its kernels, which compute in float64. Programs cannot call it, because its first
// argument is internal.
//
// The results have the type of a. If the kernel also writes the operand C, the first result is a vector without those
// elements, and the second has them. Integers among them are positions below their number.
func (a *Array) Factor(call lazy.Call, others ...*Array) (result, inC *Array) {
	var all *lazy.Tensor
	result = a.then(func() *Array {
		inputs := []*lazy.Tensor{a.as(Float64).tensor()}
		for _, other := range others {
			inputs = append(inputs, other.as(Float64).tensor())
		}
		all = call.On(kernel.F64, inputs...)
		if call.InC == 0 {
			return newArray(Float64, all).as(a.dtype)
		}
		return newArray(Float64, all.Range(0, 0, all.Len()-call.InC)).as(a.dtype)
	})
	if call.InC == 0 {
		return result, nil
	}
	return result, result.then(func() *Array {
		rest := all.Range(0, all.Len()-call.InC, all.Len())
		if call.Command.C.Type == kernel.I64 {
			return integers(Int64, rest.Reinterpret(kernel.I64, call.InC), between(0, call.InC-1))
		}
		return newArray(Float64, rest).as(a.dtype)
	})
}

// Derive is how package linalg runs an algorithm on a and others as one operation, whose results keep the digits of
// untyped floats. Programs cannot call it, because its first argument is internal.
func (a *Array) Derive(r routine.Routine[*Array], others ...*Array) (results []*Array, err error) {
	operands := append([]*Array{a}, others...)
	var given []*Array
	err = catch(func() {
		for _, a := range operands {
			abort.On(a.failure())
		}
		given = prepared(len(operands), operands)
	})
	if err == nil {
		results, err = r.Compute(given)
	}
	if err != nil {
		return nil, err
	}
	for i, result := range results {
		compute := func(operands []*Array) *Array {
			all, err := r.Compute(operands)
			abort.On(err)
			return all[i]
		}
		describe := func() (operation, []*Array) { return compute, nil }
		results[i] = result.then(func() *Array { return result.annotated(nil, false).derived(describe, operands...) })
	}
	return results, nil
}
