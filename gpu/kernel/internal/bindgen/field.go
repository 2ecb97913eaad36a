package main

import (
	"fmt"

	"idlemesh/gpu/kernel"
)

// A field is one member of a builder. Names and types have Go's spelling, from which each language derives its own.
type field struct {
	name   string // empty for a value that the builder always sets
	typ    string
	length int // of an array, or 0
	doc    string
	stores []store // empty if only the stores of other fields read this one
	// sample holds a valid value for the generated tests, or one for each element of an array. For an operand, it holds
	// the element type.
	sample []any
}

// A store is an assignment to a slot of a command: Dst, A, B, C, M, N, K, L, Flags, Params or Params[i].
type store struct {
	slot  string
	value any // a number, a kernel.DType, or one of the types below
}

type (
	member string // a field of the builder
	choice string // the number of a field whose type is an enum
	// A call applies a helper that each language's SDK defines.
	call struct {
		helper string
		args   []any
	}
)

func apply(helper string, args ...any) call { return call{helper, args} }
func param(index int) string                { return fmt.Sprintf("Params[%d]", index) }
func element(name string, i int) member     { return member(fmt.Sprintf("%s[%d]", name, i)) }

func scalar(slot, name, typ string, value, sample any) field {
	return field{name: name, typ: typ, stores: []store{{slot, value}}, sample: []any{sample}}
}

// about sets the field's comment.
func (f field) about(doc string) field {
	f.doc = doc
	return f
}

// tested replaces the field's sample.
func (f field) tested(sample ...any) field {
	f.sample = sample
	return f
}

// through passes the field and further arguments to a helper before it is stored.
func (f field) through(helper string, args ...any) field {
	f.stores = []store{{f.stores[0].slot, call{helper, append([]any{member(f.name)}, args...)}}}
	return f
}

// of makes the builder give an operand the element type t, unless the author has set another.
func (f field) of(t kernel.DType) field { return f.through("defaultType", t).about(typeName(t)) }

func operand(slot, name string) field { return scalar(slot, name, "Operand", member(name), kernel.F32) }

func size(slot, name string) field {
	return scalar(slot, name, "uint32", member(name), map[string]int{"M": 3, "N": 64, "K": 32, "L": 2}[slot])
}

func integer(index int, name string, sample int) field {
	return scalar(param(index), name, "uint32", member(name), sample)
}

func float(index int, name string) field {
	return scalar(param(index), name, "float32", nil, float64(index+1)/16).through("floatBits")
}

func fixed(index, value int) field { return field{stores: []store{{param(index), value}}} }

func flag(bit uint16, name string) field {
	return scalar("Flags", name, "bool", nil, true).through("flagIf", bit)
}

func oneOf(slot, name, enum, sample string) field {
	return scalar(slot, name, enum, choice(name), sample)
}

// wide returns a 64-bit integer that takes two parameters.
func wide(index int, name string) field {
	f := scalar(param(index), name, "uint64", nil, uint64(index+5)<<32|9).through("lowWord")
	f.stores = append(f.stores, store{param(index + 1), apply("highWord", member(name))})
	return f
}

// packed returns an array that a helper packs into one parameter.
func packed(index int, name, typ, helper string, sample ...any) field {
	f := scalar(param(index), name, typ, nil, nil).through(helper).tested(sample...)
	f.length = len(sample)
	return f
}

func pair(index int, name string, height, width int) field {
	return packed(index, name, "uint16", "packPair", height, width).about("height and width")
}

// perAxis returns an array with an element for each of the axes M, N, K and L.
func perAxis(name, typ string, storeOf func(axis int, m member) store) field {
	f := field{name: name, typ: typ, length: 4}
	for axis := range f.length {
		f.stores = append(f.stores, storeOf(axis, element(name, axis)))
	}
	return f
}

func shape() field {
	f := perAxis("Shape", "uint32", func(axis int, m member) store { return store{"MNKL"[axis : axis+1], m} })
	return f.tested(2, 3, 4, 5).about("an unused axis has length 1")
}

// strides returns the fields that give the layout of one operand of the binary kernel.
func strides(first int, operand string) []field {
	name := "Strides" + operand
	axes := field{name: "Broadcast" + operand, typ: "bool", length: 4}
	f := perAxis(name, "uint32", func(axis int, _ member) store {
		return store{param(first + axis), apply("axisStride", member(name), member(axes.name), member("Shape"), axis)}
	})
	return []field{
		f.tested(60, 20, 7, first).about("in elements; all 0 means dense"),
		axes.tested(false, false, false, false).about("the axes along which " + operand + " has length 1"),
	}
}

// batchStride returns the fields that locate the matrices of one operand of a batched matmul.
func batchStride(index int, operand string, rows, cols member) []field {
	shared := field{name: "Broadcast" + operand, typ: "bool"}
	dense := apply("matrixSize", rows, cols, member("Trans"+operand), member("Lead"+operand))
	f := integer(index, "BatchStride"+operand, 1000*index).about("in elements; 0 means dense")
	return []field{
		f.through("batchStride", member(shared.name), member("Batch"), dense),
		shared.tested(false).about("the whole batch uses one matrix " + operand),
	}
}

func broadcast(operand int, name string) field {
	f := perAxis(name, "bool", func(axis int, m member) store {
		return store{"Flags", apply("flagIf", m, kernel.Broadcast(operand, axis))}
	})
	return f.tested(operand == 0, operand == 1, operand == 2, true).about("the axes along which it has length 1")
}

// typeName returns the name of an element type, or "" if there is no such type.
func typeName(t kernel.DType) string {
	if t <= kernel.I32 {
		return []string{"F32", "BF16", "I8", "Q8", "Q4", "I32"}[t]
	}
	return t.Format().Name
}
