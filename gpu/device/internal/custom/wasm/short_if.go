package wasm

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// maxShortIf is the most instructions between a short if and its end. More would cost as much as a mispredicted jump.
const maxShortIf = 24

// isShortIf reports whether the if at the start of code is short enough for if-conversion. Both branches of a short if
// run and use fuel, and the condition then selects their results. Selecting is faster than jumping, above all on a GPU.
func isShortIf(code []instruction) bool {
	depth := 0
	for _, in := range code[:min(len(code), maxShortIf+2)] {
		switch {
		case in.op == opIf:
			depth++
		case in.op == opEnd && depth == 1:
			return true
		case in.op == opEnd:
			depth--
		case in.op != opElse && !isHarmless(in.op):
			return false
		}
	}
	return false
}

// isHarmless reports whether an instruction is quick, cannot fault, and changes only locals and operands.
func isHarmless(op uint32) bool {
	switch {
	case op >= opFirstArithmetic && op < opFirstConversion:
		operation, _ := arithmeticOf(op)
		return (operation < ir.Div || operation > ir.RemU) && operation != ir.Sqrt
	case op >= opFirstConversion && op < opFirstReinterpret:
		v := conversionOf(op)
		return v.to.IsFloat() || !v.from.IsFloat()
	}
	return op == opNop || op == opDrop || op == opSelect || op >= opLocalGet && op <= opLocalTee ||
		op >= opI32Const && op <= opLastSaturating
}

// endFirstBranch keeps the values of a short if's first branch.
func (c *compiler) endFirstBranch(b *block) {
	c.checkHeight(b)
	b.firstValues = c.valuesAtEnd(b)
}

// selectBranch continues with the values of the branch that a short if's condition chooses.
func (c *compiler) selectBranch(b *block) {
	values := slices.Clone(b.firstValues)
	for i, second := range c.valuesAtEnd(b) {
		if values[i] != second {
			values[i] = c.Choose(b.condition, values[i], second)
		}
	}
	c.continueWith(b, values)
}
