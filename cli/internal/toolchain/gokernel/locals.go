package gokernel

import "slices"

// These passes save fuel, which every instruction costs, and keep the locals within the format's limit.

// dropDeadStores removes the computation of locals that nothing reads, and returns the number of reads of each local.
func (t *translator) dropDeadStores() (reads []int) {
	reads = make([]int, len(t.locals))
	count := func(code []instruction, delta int) {
		for _, in := range code {
			if in.op == opLocalGet {
				reads[in.immediate] += delta
			}
		}
	}
	count(t.code, 1)
	var kept []instruction
	for i := len(t.code) - 1; i >= 0; i-- {
		in := t.code[i]
		if in.op == opLocalSet && in.operand > 0 && reads[in.immediate] == 0 {
			count(t.code[i-in.operand:i], -1)
			i -= in.operand
		} else {
			kept = append(kept, in)
		}
	}
	slices.Reverse(kept)
	t.code = kept
	return reads
}

// simplify leaves a value on the stack if the next instruction reads it, and removes a jump to the next instruction.
func (t *translator) simplify(reads []int) {
	var kept []instruction
	var open []instruction
	for _, in := range t.code {
		var previous instruction
		last := len(kept) - 1
		if last >= 0 {
			previous = kept[last]
		}
		switch in.op {
		case opBlock, opLoop, opIf:
			open = append(open, in)
		case opEnd:
			closed := open[len(open)-1]
			open = open[:len(open)-1]
			if previous.op == opBr && previous.immediate == closed.immediate && closed.op != opLoop {
				kept = kept[:last]
			}
		}
		switch {
		case in.op != opLocalGet || previous.op != opLocalSet || previous.immediate != in.immediate:
			kept = append(kept, in)
		case reads[in.immediate] == 1:
			kept = kept[:last]
		default:
			kept[last].op = opLocalTee
		}
	}
	t.code = kept
}

func (in instruction) usesLocal() bool { return in.op >= opLocalGet && in.op <= opLocalTee }

// lastUses returns, for each local, the index of the last instruction at which it is live. A local that is set before a
// loop and used inside it stays live until the loop's end.
func (t *translator) lastUses() []int {
	first, last := make([]int, len(t.locals)), make([]int, len(t.locals))
	for i, in := range slices.Backward(t.code) {
		if in.usesLocal() {
			first[in.immediate] = i
		}
	}
	var starts []int
	for i, in := range t.code {
		switch {
		case in.usesLocal():
			last[in.immediate] = i
		case in.op == opBlock, in.op == opLoop, in.op == opIf:
			starts = append(starts, i)
		case in.op == opEnd:
			start := starts[len(starts)-1]
			starts = starts[:len(starts)-1]
			if t.code[start].op != opLoop {
				continue
			}
			for _, inner := range t.code[start:i] {
				if inner.usesLocal() && first[inner.immediate] < start {
					last[inner.immediate] = i
				}
			}
		}
	}
	return last
}

// shareLocals renumbers the locals by a linear scan, so that those with disjoint lives become one.
func (t *translator) shareLocals() {
	last := t.lastUses()
	numbers := map[uint64]uint64{}
	kinds := slices.Clone(t.locals[:t.parameters])
	var free [f64 + 1][]uint64
	expiring := map[int][]uint64{}
	for i := range t.code {
		in := &t.code[i]
		if in.usesLocal() && in.immediate >= uint64(t.parameters) {
			local, kind := in.immediate, t.locals[in.immediate]
			if numbers[local] == 0 {
				if len(free[kind]) == 0 {
					free[kind], kinds = []uint64{uint64(len(kinds))}, append(kinds, kind)
				}
				numbers[local], free[kind] = free[kind][0], free[kind][1:]
				expiring[last[local]] = append(expiring[last[local]], numbers[local])
			}
			in.immediate = numbers[local]
		}
		for _, number := range expiring[i] {
			free[kinds[number]] = append(free[kinds[number]], number)
		}
	}
	t.locals = kinds
}
