package wasm

import (
	"math/bits"
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// This file finds the inputs from which each address derives. The compiler runs twice: first with a probe in place of
// each access whose window is unknown, and then with the origins of the probes' addresses.

// An origin says how a value depends on the addresses of the inputs. Each field has a bit for each input.
type origin struct {
	// Unless isMixed is set, the value is the sum of some addresses, less others, plus a number that depends on none.
	plus, minus uint64
	isMixed     bool
	// any holds the inputs on whose addresses the value may depend.
	any     uint64
	isKnown bool
}

// only returns the input if the value is that input's address plus a number.
func (o origin) only() (input int, ok bool) {
	return bits.TrailingZeros64(o.plus), !o.isMixed && o.minus == 0 && bits.OnesCount64(o.plus) == 1
}

// blurred returns the origin of any function of a value.
func (o origin) blurred() origin {
	return origin{isMixed: o.isMixed || o.plus|o.minus != 0, any: o.any, isKnown: o.isKnown}
}

func (o origin) negated() origin {
	o.plus, o.minus = o.minus, o.plus
	return o
}

func (o origin) add(other origin) origin {
	sum := origin{any: o.any | other.any, isKnown: o.isKnown && other.isKnown}
	if sum.isMixed = o.isMixed || other.isMixed || o.plus&other.plus|o.minus&other.minus != 0; !sum.isMixed {
		plus, minus := o.plus|other.plus, o.minus|other.minus
		sum.plus, sum.minus = plus&^minus, minus&^plus
	}
	return sum
}

// join returns the origin of a value that may have either origin.
func (o origin) join(other origin) origin {
	switch {
	case !o.isKnown:
		return other
	case !other.isKnown:
		return o
	case o.plus != other.plus || o.minus != other.minus || other.isMixed:
		o = origin{isMixed: true, any: o.any, isKnown: true}
	}
	o.any |= other.any
	return o
}

func (c *compiler) isFindingOrigins() bool { return !c.signature.IsJoined && c.origins == nil }

// probe emits a stand-in for an access. It is a store to the inputs, which no other instruction is.
func (c *compiler) probe(a access) (loaded ir.Reg) {
	c.Emit(ir.Instr{Op: ir.Store, Window: ir.Inputs, A: a.address, B: a.value, Imm: uint32(c.key(a))})
	loaded = c.NewVariable(a.t)
	c.Emit(ir.Instr{Op: ir.Load, Window: ir.Stack, Dst: loaded})
	return loaded
}

// findOrigins returns the origins of the probes' addresses by their keys.
func findOrigins(p *ir.Program, inputs []input) map[int]origin {
	// Register 0 stands for memory, through which an address can also pass.
	of, readers := make([]origin, len(p.Registers)), make([][]int32, len(p.Registers))
	for r, register := range p.Registers {
		of[r].isKnown = register.IsConst || r == 0
	}
	var work []int32
	for i := range slices.Backward(p.Code) {
		in := &p.Code[i]
		for _, r := range [...]ir.Reg{in.A, in.B} {
			if r != 0 {
				readers[r] = append(readers[r], int32(i))
			}
		}
		if in.Op == ir.Load {
			readers[0] = append(readers[0], int32(i))
		}
		work = append(work, int32(i))
	}
	for len(work) > 0 {
		in := &p.Code[work[len(work)-1]]
		work = work[:len(work)-1]
		if joined := of[in.Dst].join(originOf(p, in, of, inputs)); joined != of[in.Dst] {
			of[in.Dst] = joined
			work = append(work, readers[in.Dst]...)
		}
	}
	origins := map[int]origin{}
	for _, in := range p.Code {
		if in.Op == ir.Store && in.Window == ir.Inputs {
			origins[int(in.Imm)] = origins[int(in.Imm)].join(of[in.A])
		}
	}
	return origins
}

// originOf returns the origin of an instruction's result. A value from memory counts as a number that may be any
// address that has been stored.
func originOf(p *ir.Program, in *ir.Instr, of []origin, inputs []input) origin {
	const maxAlignment = 1 << 12
	number := origin{isKnown: true}
	x, y := of[in.A], of[in.B]
	if in.B == 0 {
		y = number
	}
	switch mask := p.Registers[in.B]; {
	case in.Op == ir.Uniform:
		if i := slices.IndexFunc(inputs, func(w input) bool { return w.size == in.Imm }); i >= 0 {
			number.plus, number.any = 1<<i, 1<<i
		}
		return number
	case in.Op == ir.Load:
		return of[0]
	case in.Op == ir.Store:
		return origin{any: y.any, isKnown: true}
	case in.Op == ir.Item, in.Dst == 0:
		return number
	case in.Op == ir.Select:
		return x.join(y)
	case in.Op == ir.Sub:
		return x.add(y.negated())
	case in.Op == ir.Add, in.Op == ir.Move, in.Op == ir.ExtendU,
		in.Op == ir.Convert && !p.TypeOf(in.A).IsFloat() && !p.TypeOf(in.Dst).IsFloat(),
		in.Op == ir.Or && mask.IsConst && mask.Bits < maxAlignment,
		in.Op == ir.And && mask.IsConst && ^uint32(mask.Bits) < maxAlignment:
		return x.add(y)
	}
	return x.blurred().add(y.blurred())
}

// windowsOf returns the windows in which an access may lie, if its offset does not name one.
func (c *compiler) windowsOf(a access) (windows []ir.Window) {
	if c.signature.IsJoined {
		return []ir.Window{ir.Inputs, ir.Stack, ir.Row, ir.Constants}
	}
	from := c.origins[c.key(a)]
	if i, ok := from.only(); ok {
		return []ir.Window{ir.Inputs + ir.Window(i)}
	}
	for i := range c.inputs {
		if from.any>>i&1 != 0 {
			windows = append(windows, ir.Inputs+ir.Window(i))
		}
	}
	if a.offset < InputsAddress {
		windows = append(windows, ir.Stack, ir.Row, ir.Constants)
	}
	return windows
}
