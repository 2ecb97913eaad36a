package gokernel

import "slices"

// maxSpeculated limits the instructions that run speculatively when an if statement is converted to a select.
const maxSpeculated = 16

// convertIf turns the if that has just been emitted into a select, if each of its branches at most assigns a cheap
// value to the same local. That saves a CPU the mispredictions, and keeps the items of a GPU in step.
func (t *translator) convertIf(start int, condition term) {
	body := t.code[start+len(condition.code)+1 : len(t.code)-1]
	branches := [][]instruction{body}
	if i := slices.IndexFunc(body, func(in instruction) bool { return in.op == opElse }); i >= 0 {
		branches = [][]instruction{body[:i], body[i+1:]}
	}
	if len(body) > maxSpeculated || slices.ContainsFunc(branches, isNoCheapAssignment) {
		return
	}
	local := body[len(body)-1].immediate
	current := compute(t.locals[local], instruction{op: opLocalGet, immediate: local})
	values := [2]term{current, current}
	for i, branch := range branches {
		last := len(branch) - 1
		if branch[last].immediate != local {
			return
		}
		values[i].code = slices.Clone(branch[:last])
	}
	t.code = t.code[:start]
	t.set(current, compute(current.kind, instruction{op: opSelect}, values[0], values[1], condition))
}

func isNoCheapAssignment(code []instruction) bool {
	last := len(code) - 1
	return last < 1 || code[last].op != opLocalSet || code[last].operand != last || slices.ContainsFunc(code, isCostly)
}

// isCostly reports whether an instruction must not run speculatively. Either it is slow, or it could trap without the
// condition that guards it, as a load or a division can.
func isCostly(in instruction) bool {
	for _, o := range [...]operation{divide, divideU, remainder, remainderU, squareRoot} {
		if slices.Contains([]opcode{o.on(i32), o.on(i64), o.on(f32), o.on(f64)}, in.op) {
			return true
		}
	}
	return in.op >= opLoad && in.op <= opLoad16U || in.op == multiply.on(f64)
}
