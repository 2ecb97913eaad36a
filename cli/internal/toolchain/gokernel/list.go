package gokernel

import "go/types"

// This file translates array.List. An item counts its rows in a word of its own row. In the second of a Map's two runs
// it also knows where they start, and adds their bits to sums that were zero.

// These are the indices of a list's leaves.
const (
	listCounter   = iota // the offset of that word
	listIsWriting        // not zero in the second run
	listFirstCell
	listFirstRow
	listLeafCount
)

const cellSize = 8

func listLeaves() (all []leaf) {
	for i := range uint32(listLeafCount) {
		all = append(all, leaf{offset: 4 * i, number: types.Int32})
	}
	return all
}

// list returns an item's value of a parameter that is a list. The source holds the first row of each item.
func (t *translator) list(typ types.Type, item, source, detail term, counter uint32) operand {
	if row := types.Unalias(typ).(*types.Named).TypeArgs().At(0); !isPlain(row) || sizeOf(row) == 0 || t.isLarge(row) {
		t.refuse("a list cannot hold %s; a row is a number, or an array or a struct of up to %d numbers", typeName(row),
			maxLeaves)
	}
	first := t.newLocal(i32)
	t.ifElse(apply(notEqual, source, word(sourceIsDetail)), func() {
		t.set(first, t.read(span{pointer: inputAt(source), element: types.Typ[types.Int32]}.at(item))[0])
	}, nil)
	return operand{typ: typ, terms: []term{word(counter), source, wrap(detail), first}}
}

// appendRow translates a method of array.List.
func (t *translator) appendRow(method string, arguments []operand) {
	if method != "Append" {
		t.refuse("a kernel cannot read a list, because its items have no order; call %s after Map", method)
	}
	list := t.read(t.snapshot(arguments[0], shared))
	row := t.as(arguments[1], types.Unalias(arguments[0].typ).(*types.Named).TypeArgs().At(0))
	values := t.read(t.snapshot(row, shared))
	counter, count := address{base: list[listCounter], region: region{window: inRow}}, t.newLocal(i32)
	t.set(count, t.loadLeaf(counter, leaf{number: types.Int32}))
	t.storeLeaf(counter, leaf{number: types.Int32}, apply(add, count, word(1)))
	t.ifElse(apply(notEqual, list[listIsWriting], word(0)), func() {
		start := t.atom(apply(multiply, apply(add, list[listFirstRow], count), word(sizeOf(row.typ))))
		for i, l := range t.leaves(row.typ) {
			at := t.atom(apply(add, start, word(l.offset)))
			cell := apply(add, list[listFirstCell], apply(divideU, at, word(cellSize)))
			shift := extend(apply(multiply, apply(remainderU, at, word(cellSize)), word(8)), false)
			t.emit(instruction{op: opCall}, cell, apply(shiftLeft, unsignedBits(values[i], l.number), shift))
		}
	}, nil)
}

// unsignedBits returns the bits that memory holds for a number, extended with zeros to an i64.
func unsignedBits(x term, kind types.BasicKind) term {
	switch kind {
	case types.Float32:
		x = cast(i32, opReinterpret+opcode(i32), x)
	case types.Float64:
		x = cast(i64, opReinterpret+opcode(i64), x)
	}
	if bits := bitsOf(kind); bits < 64 {
		return extend(apply(and, x, word(1<<bits-1)), false)
	}
	return x
}
