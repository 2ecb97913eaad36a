package main

import (
	"fmt"

	. "github.com/mmcloughlin/avo/build"
	. "github.com/mmcloughlin/avo/operand"
	"github.com/mmcloughlin/avo/reg"
)

// updateState emits the update of the delta rule for some columns of a head's state.
func updateState(columns int, vector func() reg.VecVirtual) {
	name := fmt.Sprint("updateState", columns)
	function(name, "func(n int, state, delta, k, q *float32, decay float32)")
	Doc(fmt.Sprintf("%s does the work of call.updateState for %d columns of an n × n state.", name, columns))
	n, stride, state, delta, k, q := word("n"), inBytes("n"), word("state"), word("delta"), word("k"), word("q")
	decay, key, query, s := vector(), vector(), vector(), vector()
	VBROADCASTSS(scalar("decay").AsX(), decay)
	lanes := int(s.Size()) / 4
	deltas, sums := make([]reg.VecVirtual, columns/lanes), make([]reg.VecVirtual, columns/lanes)
	for i := range sums {
		deltas[i], sums[i] = vector(), vector()
		VMOVUPS(at(delta, i*lanes), deltas[i])
		VXORPS(sums[i], sums[i], sums[i])
	}
	Label("loop")
	VBROADCASTSS(at(k, 0), key)
	VBROADCASTSS(at(q, 0), query)
	for i, sum := range sums {
		VMULPS(at(state, i*lanes), decay, s)
		VFMADD231PS(deltas[i], key, s)
		VMOVUPS(s, at(state, i*lanes))
		VFMADD231PS(s, query, sum)
	}
	ADDQ(Imm(4), k)
	ADDQ(Imm(4), q)
	ADDQ(stride, state)
	DECQ(n)
	JNZ(LabelRef("loop"))
	for i, sum := range sums {
		VMOVUPS(sum, at(delta, i*lanes))
	}
	finish()
}
