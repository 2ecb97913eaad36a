package ir

import "slices"

// A Builder makes a Program in static single assignment form. It folds constants and reuses earlier results, which
// never changes what the program computes. It is not safe for concurrent use.
//
// Only a variable from NewVariable is assigned more than once. Such a variable stands for a phi node: it must not be
// assigned while a value that was computed from it can still be used.
type Builder struct {
	// KeepsInPlace stops the builder from moving arithmetic to the start of the program, where its result would need a
	// register for longer.
	KeepsInPlace bool

	program  *Program
	prologue []Instr // runs before the program's code, so that its results are available everywhere
	facts    []facts // for each register
	consts   map[Register]Reg

	available map[Instr]Reg // the instructions that dominate the end of the code, without their Dst
	hoisted   map[Instr]Reg // those of the prologue
	added     []availableAt // the keys of available, in the order of the code
	firstJump []int         // for each label, the position of the first jump to it, or -1
	edges     map[int][]Instr
}

// The facts about a register hold wherever it is used.
type facts struct {
	definition Instr // zero for a variable or a constant
	lowZeros   int   // the number of low bits that are zero
	isUniform  bool  // The prologue can read the register.
}

type availableAt struct {
	key      Instr
	position int
}

// NewBuilder returns a builder that fills in the registers, labels and code of p.
func NewBuilder(p *Program) *Builder {
	b := &Builder{
		program: p, consts: map[Register]Reg{}, available: map[Instr]Reg{}, hoisted: map[Instr]Reg{},
		edges: map[int][]Instr{},
	}
	b.NewVariable(I32) // This takes the number zero.
	return b
}

// Len returns the number of instructions so far.
func (b *Builder) Len() int { return len(b.program.Code) + len(b.prologue) }

// TypeOf returns the type of a register.
func (b *Builder) TypeOf(r Reg) Type { return b.program.TypeOf(r) }

// NewVariable returns a register that is not assigned yet.
func (b *Builder) NewVariable(t Type) Reg {
	b.facts = append(b.facts, facts{})
	return b.program.NewRegister(Register{Type: t})
}

// Const returns a constant with the low bits of a value.
func (b *Builder) Const(t Type, bits uint64) Reg {
	c := Register{Type: t, IsConst: true, Bits: t.Wrap(bits)}
	if r, ok := b.consts[c]; ok {
		return r
	}
	r := b.NewVariable(t)
	b.program.Registers[r], b.consts[c] = c, r
	b.facts[r] = facts{lowZeros: int(Evaluate(Ctz, t.Integer(), t, c.Bits, 0)), isUniform: true}
	return r
}

// ConstValue returns the bits of r if it is a constant.
func (b *Builder) ConstValue(r Reg) (bits uint64, ok bool) {
	register := b.program.Registers[r]
	return register.Bits, register.IsConst
}

// Definition returns the instruction that computes r. It is zero for a variable and for a constant.
func (b *Builder) Definition(r Reg) Instr { return b.facts[r].definition }

// LowZeros returns the number of low bits that are known to be zero in the integer r.
func (b *Builder) LowZeros(r Reg) int { return b.facts[r].lowZeros }

// AssumeLowZeros promises that some low bits are zero in every value of a variable.
func (b *Builder) AssumeLowZeros(variable Reg, n int) { b.facts[variable].lowZeros = n }

// Emit appends an instruction as it is.
func (b *Builder) Emit(in Instr) { b.program.Code = append(b.program.Code, in) }

// Compute returns the result of an instruction that has no effect, and reads no memory.
func (b *Builder) Compute(t Type, in Instr) Reg {
	if r := b.simplify(t, &in); r != 0 {
		return r
	}
	key := in
	key.Dst = Reg(t)
	if b.canHoist(&in) {
		if b.hoisted[key] == 0 {
			in.Dst = b.define(t, in)
			b.facts[in.Dst].isUniform = true
			b.prologue, b.hoisted[key] = append(b.prologue, in), in.Dst
		}
		return b.hoisted[key]
	}
	if b.available[key] == 0 {
		in.Dst = b.define(t, in)
		b.makeAvailable(key, in.Dst)
		b.Emit(in)
	}
	return b.available[key]
}

// canHoist reports whether an instruction may move to the prologue: it is cheap, it is safe without the checks before
// it, and it reads only registers that the prologue has. Expensive instructions stay in place, because an item pays
// their fuel only if it reaches them.
func (b *Builder) canHoist(in *Instr) bool {
	const maxPrologue = 96
	switch in.Op {
	case Item, Uniform:
		return true
	case Add, Sub, And, Shl, ShrU, Select:
		for _, r := range in.Sources() {
			if *r != 0 && (!b.facts[*r].isUniform || b.TypeOf(*r).IsFloat()) {
				return false
			}
		}
		return len(b.prologue) < maxPrologue && !b.KeepsInPlace
	}
	return false
}

func (b *Builder) define(t Type, in Instr) Reg {
	r := b.NewVariable(t)
	b.facts[r] = facts{definition: in, lowZeros: b.lowZerosOf(t, in)}
	return r
}

func (b *Builder) makeAvailable(key Instr, r Reg) {
	b.available[key] = r
	b.added = append(b.added, availableAt{key, len(b.program.Code)})
}

// Apply returns the result of an operation whose one or two operands have the type of its result.
func (b *Builder) Apply(op Op, x, y Reg) Reg {
	return b.Compute(b.TypeOf(x), Instr{Op: op, A: x, B: y})
}

// With returns the result of op on x and a constant, which has the given bits and the type of x.
func (b *Builder) With(op Op, x Reg, bits uint64) Reg {
	return b.Apply(op, x, b.Const(b.TypeOf(x), bits))
}

// Cast returns the result of Convert, ExtendU or Bitcast.
func (b *Builder) Cast(op Op, to Type, x Reg) Reg { return b.Compute(to, Instr{Op: op, A: x}) }

// Choose returns x where c holds, and otherwise y.
func (b *Builder) Choose(c Cond, x, y Reg) Reg {
	return b.Compute(b.TypeOf(x), Instr{Op: Select, Cond: c, A: x, B: y})
}

// Compare returns the condition that compares x with a constant.
func (b *Builder) Compare(test Test, x Reg, bits uint64) Cond {
	return Cond{Test: test, X: x, Y: b.Const(b.TypeOf(x), bits)}
}

// NonZero returns the condition that the integer x is not zero. If x is the 0 or 1 of a comparison, it returns that
// comparison's condition.
func (b *Builder) NonZero(x Reg) Cond {
	in := b.Definition(x)
	if t := b.TypeOf(x); in.Op == Select && in.A == b.Const(t, 1) && in.B == b.Const(t, 0) {
		return in.Cond
	}
	return b.Compare(Equal, x, 0).Not()
}

// Decide returns the outcome of a condition if that is known.
func (b *Builder) Decide(c Cond) (holds, known bool) {
	if c.Test == Always {
		return true, true
	}
	x, isConstX := b.ConstValue(c.X)
	y, isConstY := b.ConstValue(c.Y)
	return Holds(c.Test, b.TypeOf(c.X), x, y) != c.Negated, isConstX && isConstY
}

// StopIf ends the item with a fault if c holds.
func (b *Builder) StopIf(c Cond, f Fault) {
	holds, known := b.Decide(c)
	key := Instr{Op: Stop, Cond: c}
	switch _, isChecked := b.available[key]; {
	case known && holds:
		b.Emit(Instr{Op: Stop, Imm: uint32(f)})
	case !known && !isChecked:
		b.makeAvailable(key, 0)
		b.Emit(Instr{Op: Stop, Cond: c, Imm: uint32(f)})
	}
}

// NewLabel returns a label that is not placed yet.
func (b *Builder) NewLabel() uint32 {
	b.firstJump = append(b.firstJump, -1)
	b.program.Labels++
	return uint32(b.program.Labels - 1)
}

// JumpIf continues at a label if c holds.
func (b *Builder) JumpIf(c Cond, label uint32) {
	if b.firstJump[label] < 0 {
		b.firstJump[label] = len(b.program.Code)
	}
	switch holds, known := b.Decide(c); {
	case !known:
		b.Emit(Instr{Op: Jump, Cond: c, Imm: label})
	case holds:
		b.Emit(Instr{Op: Jump, Imm: label})
	}
}

// Place puts a label, the target of forward jumps, at the end of the code. Results that one of those jumps may skip do
// not dominate the label, so they are no longer reused.
func (b *Builder) Place(label uint32) {
	first := b.firstJump[label]
	if first < 0 {
		return
	}
	for n := len(b.added); n > 0 && b.added[n-1].position >= first; n-- {
		delete(b.available, b.added[n-1].key)
		b.added = b.added[:n-1]
	}
	b.Emit(Instr{Op: Label, Imm: label})
}

// Reserve returns a place in the code to which AssignAt can add assignments later.
func (b *Builder) Reserve() (place int) {
	b.Emit(Instr{})
	return len(b.program.Code) - 1
}

// AssignAt adds an assignment at a place from Reserve.
func (b *Builder) AssignAt(place int, variable, value Reg) {
	b.edges[place] = append(b.edges[place], Instr{Op: Move, Dst: variable, A: value})
}

// Assign gives variables their values all at once, so a value may be one of the variables.
func (b *Builder) Assign(variables, values []Reg) {
	readers, pending := map[Reg]int{}, map[Reg]Reg{}
	for i, variable := range variables {
		if values[i] != variable {
			pending[variable] = values[i]
			readers[values[i]]++
		}
	}
	for _, variable := range variables {
		for pending[variable] != 0 && readers[variable] == 0 {
			value := pending[variable]
			b.Emit(Instr{Op: Move, Dst: variable, A: value})
			delete(pending, variable)
			readers[value]--
			variable = value
		}
	}
	for _, first := range variables { // Only cycles remain.
		if pending[first] == 0 {
			continue
		}
		saved := b.NewVariable(b.TypeOf(first))
		b.Emit(Instr{Op: Move, Dst: saved, A: first})
		for variable := first; pending[variable] != 0; {
			value, next := pending[variable], pending[variable]
			if value == first {
				value = saved
			}
			b.Emit(Instr{Op: Move, Dst: variable, A: value})
			delete(pending, variable)
			variable = next
		}
	}
}

// Retract removes the instruction at a position of the code, which must have no result.
func (b *Builder) Retract(position int) { b.program.Code[position] = Instr{} }

// Finish completes the program, whose code must end with a Return.
func (b *Builder) Finish() {
	b.Assemble()
	b.program.canonicalizeNaNs(false)
}

// Assemble is like Finish, for code that already makes its NaNs canonical.
func (b *Builder) Assemble() {
	code := slices.Clone(b.prologue)
	for i, in := range b.program.Code {
		if in.Op == 0 {
			code = append(code, b.edges[i]...)
		} else {
			code = append(code, in)
		}
	}
	b.program.Code = code
	b.program.removeUnreachableCode()
	b.program.RemoveDeadCode()
}
