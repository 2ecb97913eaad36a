package native

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// A lockstepGenerator translates a program for several items at once, with one in each lane of the AVX2 registers. The
// code gives up when the items disagree on a jump, or when one faults. Control flow is therefore uniform, so a value
// that does not depend on the item needs only one general register.
//
// The lanes' stacks are interleaved word by word, so an access at one address takes one instruction.
type lockstepGenerator struct {
	generator
	giveUp int // the label

	laneRows   int           // the offset in the frame of each lane's address of its row
	laneValues [5]int        // the offsets at which eachLane keeps the operands and the result
	standIns   ir.Reg        // the first of the registers that stand for one lane of those
	vectors    map[splat]int // the offsets of constants that fill all lanes
}

type splat struct {
	bits   uint64
	isWide bool
}

// generateLockstep returns a function that runs Lanes items at once in vector registers, and the initial contents of
// its frame. It returns nil if that would be wrong, or slower than the code from generate.
func generateLockstep(p *ir.Program) (code, frame []byte) {
	if isVarying := p.Varying(); allowsLockstep(p, isVarying) && gainsFromLockstep(p, isVarying) {
		return translateLockstep(p, isVarying)
	}
	return nil, nil
}

// translateLockstep generates the code that runs Lanes items at once. isVarying says which of the program's registers
// may differ between items, and so need a vector register.
func translateLockstep(p *ir.Program, isVarying []bool) (code, frame []byte) {
	g := &lockstepGenerator{standIns: ir.Reg(len(p.Registers)), vectors: map[splat]int{}}
	extended := *p
	extended.Registers = slices.Clip(p.Registers)
	for i := range 4 * len(g.laneValues) {
		extended.Registers = append(extended.Registers, ir.Register{Type: ir.F64 + ir.Type(i%4)})
		isVarying = append(isVarying, false)
	}
	extended.StackSize *= Lanes
	g.layout = newLayout(&extended, generalRegisters(), vectorRegistersBelow(xmmC), isVarying)
	g.labels, g.laneRows = make([]int, p.Labels), g.newVectorSlot(0)
	for i := range g.laneValues {
		g.laneValues[i] = g.newVectorSlot(0)
	}
	g.giveUp = g.stopLabel(1)
	return g.loop(Lanes, func() {
		g.op(opLoad, true, rax, frameWord(rowWord))
		for lane := range Lanes {
			g.op(opStore, true, rax, inFrame(g.laneRows+8*lane))
			g.op(opAdd, true, rax, frameWord(firstUniformWord+ir.RowSize))
		}
		for i := range p.Code {
			g.anyInstruction(i)
		}
	})
}

// touchesLanes reports whether an instruction needs vectors, because its values may differ from lane to lane.
func touchesLanes(in *ir.Instr, isVarying []bool) bool {
	sources := in.Sources()
	return in.Op == ir.Store || isVarying[in.Dst] || slices.ContainsFunc(sources[:], func(r *ir.Reg) bool {
		return isVarying[*r]
	})
}

// allowsLockstep reports whether p can run with one item in each vector lane. It cannot if it accumulates, or if the
// fuel left at the end or a stack address may differ between items. The lanes' stacks are interleaved, so each access
// to them must also be to one word, or clear two.
func allowsLockstep(p *ir.Program, isVarying []bool) bool {
	return !slices.ContainsFunc(p.Code, func(in ir.Instr) bool {
		switch in.Op {
		case ir.Accumulate: // Accumulating cannot be undone if the items have to start again.
			return true
		case ir.Return:
			return isVarying[in.A]
		case ir.Load, ir.Store:
			return in.Window == ir.Stack && (isVarying[in.A] || in.Size != 4 && !clearsWords(p, &in))
		}
		return false
	})
}

// gainsFromLockstep estimates whether lockstep code would be faster than running the items one by one. It weights each
// instruction by its loop depth.
func gainsFromLockstep(p *ir.Program, isVarying []bool) bool {
	// The costs approximate the machine instructions for one IR instruction in vector form, and for one that is run
	// lane by lane.
	const vectorCost, eachLaneCost, loopWeight = 2, 5 * Lanes, 8
	weight, saving := 1.0, 0.0
	for i := range p.Code {
		in, cost := &p.Code[i], 1
		switch {
		case in.Op == ir.Loop:
			weight *= loopWeight
		case in.Op == ir.EndLoop:
			weight /= loopWeight
		case !touchesLanes(in, isVarying):
		case hasVectorForm(p, in, isVarying):
			cost = vectorCost
		default:
			cost = eachLaneCost
		}
		if in.Op != ir.Store || weight > loopWeight { // Otherwise clearing the row would outweigh a short kernel.
			saving += weight * float64(Lanes-cost)
		}
	}
	return saving > 0
}

// clearsWords reports whether in stores two words of zeros.
func clearsWords(p *ir.Program, in *ir.Instr) bool {
	return in.Op == ir.Store && in.Size == 8 && p.Registers[in.B].IsConst && p.Registers[in.B].Bits == 0
}

// anyInstruction emits instruction i in the cheapest form that is correct: once for all lanes, as a vector instruction,
// or lane by lane.
func (g *lockstepGenerator) anyInstruction(i int) {
	switch in := &g.program.Code[i]; {
	case !touchesLanes(in, g.isVector):
		g.instruction(i)
	case in.Op == ir.Jump, in.Op == ir.Stop:
		g.branch(in)
	case !hasVectorForm(g.program, in, g.isVector):
		g.eachLane(*in)
	case in.Op == ir.Store:
		value := g.readVector(in.B, xmmA)
		if g.isWide(in.B) && in.Size == 4 {
			g.narrow(xmmA, value)
			value = xmmA
		}
		g.vex(vexPacked+vexStore|vexLong*vexOp(bit(in.Size == 8)), false, value, 0, g.stackWords(in))
	default:
		g.writeVector(in.Dst, g.computeVector(in, g.vectorTarget(in.Dst)))
	}
}

func (g *lockstepGenerator) stackWords(in *ir.Instr) operand {
	const timesLanes = 2
	at := inFrame(g.stack + Lanes*int(in.Imm))
	at.index, at.scale = g.read(in.A, rcx), timesLanes
	return at
}

// branch jumps if the condition holds in all lanes, and falls through if it holds in none. Otherwise the code gives up.
func (g *lockstepGenerator) branch(in *ir.Instr) {
	all, none := int32(1<<Lanes-1), int32(0)
	if g.compareLanes(in.Cond) {
		all, none = none, all
	}
	g.vex(g.packed(floatKind(g.program.TypeOf(in.Cond.X))+vexSignBits, in.Cond.X), false, rax, 0, inRegister(xmmB))
	if in.Op == ir.Jump {
		g.opImm(opCompare, false, inRegister(rax), all)
		g.jump(equal, int(in.Imm))
	}
	g.opImm(opCompare, false, inRegister(rax), none)
	g.jump(notEqual, g.giveUp)
}

// eachLane emits an instruction once for each lane, as it would be for a single item whose values are all spilled.
func (g *lockstepGenerator) eachLane(in ir.Instr) {
	dst, sources := in.Dst, in.Sources()
	fields := append(sources[:], &in.Dst)
	for i, r := range fields {
		if !g.isVector[*r] {
			fields[i] = nil
			continue
		}
		if r != &in.Dst {
			g.vex(g.packed(vexPacked+vexStore, *r), false, g.readVector(*r, xmmA), 0, inFrame(g.laneValues[i]))
		}
		*r = g.standIns + ir.Reg(4*i) + ir.Reg(g.program.TypeOf(*r)-ir.F64)
	}
	for lane := range Lanes {
		for i, r := range fields {
			if r != nil {
				g.spills[*r] = g.laneValues[i] + lane*g.program.TypeOf(*r).Bits()/8
			}
		}
		g.row = g.laneRows + 8*lane
		if in.Op == ir.Store {
			g.store(&in)
		} else {
			g.write(in.Dst, g.compute(&in, g.target(in.Dst)))
		}
	}
	if dst != 0 {
		g.gather(dst, g.laneValues[len(fields)-1])
	}
}

// gather loads the lanes of r one by one, because a load of them all would wait until their stores have completed.
func (g *lockstepGenerator) gather(r ir.Reg, offset int) {
	dst, wide, size := g.vectorTarget(r), g.isWide(r), g.program.TypeOf(r).Bits()/8
	fill := func(to register, first, count int) {
		g.vex(vexFromGeneral, wide, to, 0, inFrame(offset+first*size))
		for i := 1; i < count; i++ {
			g.vex(vexInsert, wide, to, to, inFrame(offset+(first+i)*size))
			g.bytes(byte(i))
		}
	}
	if wide {
		fill(dst, 0, Lanes/2)
		fill(xmmB, Lanes/2, Lanes/2)
		g.vex(vexInsertHalf, false, dst, dst, inRegister(xmmB))
		g.bytes(1)
	} else {
		fill(dst, 0, Lanes)
	}
	g.writeVector(r, dst)
}

// packed returns op with the vector length that r needs: 256 bits for 64-bit lanes, and 128 bits otherwise.
func (g *lockstepGenerator) packed(op vexOp, r ir.Reg) vexOp {
	if g.isWide(r) {
		return op | vexLong
	}
	return op
}

// newVectorSlot returns the offset of 32 bytes that repeat some bits.
func (g *lockstepGenerator) newVectorSlot(bits uint64) int {
	for range Lanes {
		g.newSlot(bits)
	}
	return len(g.frame) - 8*Lanes
}

func (g *lockstepGenerator) splat(t ir.Type, bits uint64) operand {
	key := splat{bits, t.Bits() == 64}
	if g.vectors[key] == 0 {
		if !key.isWide {
			bits |= bits << 32
		}
		g.vectors[key] = g.newVectorSlot(bits)
	}
	return inFrame(g.vectors[key])
}

// locateVector returns an operand with r in all lanes. If r is a scalar that all lanes share, it is broadcast into
// spare.
func (g *lockstepGenerator) locateVector(r ir.Reg, spare register) operand {
	_, hasRegister := g.registers[r]
	switch c := g.program.Registers[r]; {
	case c.IsConst:
		return g.splat(c.Type, c.Bits)
	case !g.isVector[r] && hasRegister:
		g.vex(vexFromGeneral, g.isWide(r), spare, 0, g.locate(r))
		g.broadcast(r, spare, inRegister(spare))
		return inRegister(spare)
	case !g.isVector[r]:
		g.broadcast(r, spare, g.locate(r))
		return inRegister(spare)
	case !hasRegister && g.spills[r] == 0:
		g.spills[r] = g.newVectorSlot(0)
	}
	return g.locate(r)
}

// broadcast fills the lanes of a register with one value that has the type of r.
func (g *lockstepGenerator) broadcast(r ir.Reg, dst register, from operand) {
	g.vex(g.packed(vexBroadcast+vexOp(bit(g.isWide(r))), r), false, dst, 0, from)
}

func (g *lockstepGenerator) readVector(r ir.Reg, spare register) register {
	from := g.locateVector(r, spare)
	if !from.isMemory {
		return from.base
	}
	g.vex(g.packed(vexPacked+vexLoad, r), false, spare, 0, from)
	return spare
}

func (g *lockstepGenerator) vectorTarget(r ir.Reg) register {
	if reg, ok := g.registers[r]; ok {
		return reg
	}
	return xmmA
}

func (g *lockstepGenerator) writeVector(r ir.Reg, from register) {
	if to := g.locateVector(r, from); to != inRegister(from) {
		g.vex(g.packed(vexPacked+vexStore, r), false, from, 0, to)
	}
}
