package wasm

import (
	"encoding/binary"
	"math"
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// An access is a load or a store.
type access struct {
	address, value ir.Reg // The value is zero for a load.
	offset         uint32
	t              ir.Type
	size           uint32
	alignment      uint32 // at most 4, because operands of commands have no more
}

// key tells an access from all others of a kernel, apart from the units of one bulk instruction.
func (c *compiler) key(a access) int {
	if a.value != 0 {
		return 2*c.site + 1
	}
	return 2 * c.site
}

func (a *access) fault() ir.FaultKind {
	if a.value != 0 {
		return ir.BadWrite
	}
	return ir.BadRead
}

// compileAccess compiles one of Wasm's load or store instructions.
func (c *compiler) compileAccess(in *instruction) {
	const i32, i64, f32, f64 = ir.I32, ir.I64, ir.F32, ir.F64
	form := [...]struct {
		t        ir.Type
		size     uint32
		isSigned bool
	}{
		{i32, 4, false}, {i64, 8, false}, {f32, 4, false}, {f64, 8, false},
		{i32, 1, true}, {i32, 1, false}, {i32, 2, true}, {i32, 2, false},
		{i64, 1, true}, {i64, 1, false}, {i64, 2, true}, {i64, 2, false}, {i64, 4, true}, {i64, 4, false},
		{i32, 4, false}, {i64, 8, false}, {f32, 4, false}, {f64, 8, false},
		{i32, 1, false}, {i32, 2, false}, {i64, 1, false}, {i64, 2, false}, {i64, 4, false},
	}[in.op-opFirstLoad]
	a := access{offset: uint32(in.value), t: form.t, size: form.size, alignment: min(1<<min(in.index, 2), form.size)}
	if in.op >= opFirstStore {
		a.value = c.pop(a.t)
	}
	a.address = c.pop(ir.I32)
	loaded := c.access(a)
	switch {
	case form.isSigned:
		c.push(c.signExtend(loaded, 8*int(a.size)))
	case a.value == 0:
		c.push(loaded)
	}
}

// access checks and makes an access, and returns the value of a load.
func (c *compiler) access(a access) ir.Reg {
	low := c.With(ir.Add, a.address, uint64(a.offset&(a.alignment-1)))
	c.faultIf(c.NonZero(c.With(ir.And, low, uint64(a.alignment-1))), ir.Misaligned)
	address, isConst := c.ConstValue(a.address)
	isConst = isConst && address+uint64(a.offset) <= math.MaxUint32
	if a.offset >= StackAddress && c.isOneWindow(a.offset) {
		w := windowAt(a.offset)
		return c.accessWithin(w, a, a.address, a.offset-c.startOf(w))
	}
	if address := uint32(address) + a.offset; isConst && a.offset < StackAddress && c.isOneWindow(address) {
		w := windowAt(address)
		return c.accessWithin(w, a, c.position(w, a), 0)
	}
	return c.accessAnywhere(a)
}

// isOneWindow reports whether an address tells which window must hold it.
func (c *compiler) isOneWindow(address uint32) bool {
	return c.signature.IsJoined || address < InputsAddress
}

// windowAt returns the first window that can hold an address.
func windowAt(address uint32) ir.Window {
	switch {
	case address >= InputsAddress:
		return ir.Inputs
	case address >= RowAddress:
		return ir.Row
	case address >= StackAddress:
		return ir.Stack
	}
	return ir.Constants
}

func (c *compiler) startOf(w ir.Window) uint32 {
	if w >= ir.Inputs {
		return c.inputs[w-ir.Inputs].start
	}
	return [...]uint32{c.module.firstConstant, StackAddress, RowAddress}[w]
}

func (c *compiler) sizeOf(w ir.Window) ir.Reg {
	switch w {
	case ir.Constants:
		return c.Const(ir.I32, uint64(len(c.module.constants)))
	case ir.Stack:
		return c.Const(ir.I32, uint64(c.module.stackSize))
	case ir.Row:
		if c.signature.RowSize > 0 {
			return c.Const(ir.I32, uint64(c.signature.RowSize))
		}
		return c.uniform(ir.RowSize)
	}
	return c.uniform(c.inputs[w-ir.Inputs].size)
}

// position returns the distance of an access from a window's start. It wraps to a large number below that start.
func (c *compiler) position(w ir.Window, a access) ir.Reg {
	return c.With(ir.Add, a.address, uint64(a.offset-c.startOf(w)))
}

// fits returns the condition that w has a number of bytes from a position on.
func (c *compiler) fits(w ir.Window, position ir.Reg, bytes uint32) ir.Cond {
	size := c.sizeOf(w)
	room := c.Choose(c.Compare(ir.LessU, size, uint64(bytes)), c.Const(ir.I32, 0), c.With(ir.Sub, size, uint64(bytes-1)))
	return ir.Cond{Test: ir.LessU, X: position, Y: room}
}

func isWritable(w ir.Window) bool { return w == ir.Stack || w == ir.Row }

// accessWithin emits an access at position+offset within the window w, which faults if that is out of bounds.
func (c *compiler) accessWithin(w ir.Window, a access, position ir.Reg, offset uint32) ir.Reg {
	isOutside := c.fits(w, position, offset+a.size).Not()
	if a.value != 0 && !isWritable(w) {
		isOutside = ir.Cond{}
	}
	c.faultIf(isOutside, a.fault())
	if holds, known := c.Decide(isOutside); holds && known {
		return c.Const(a.t, 0)
	}
	return c.transfer(w, a, position, offset)
}

// accessAnywhere emits an access whose window is not known at compile time. The code tests one window after the other.
func (c *compiler) accessAnywhere(a access) ir.Reg {
	if c.isFindingOrigins() {
		return c.probe(a)
	}
	windows := c.candidates(a)
	switch {
	case c.signature.IsJoined:
	case len(windows) == 0:
		c.faultIf(ir.Cond{}, a.fault())
		return c.Const(a.t, 0)
	case len(windows) == 1 && windows[0] != ir.Constants:
		return c.accessWithin(windows[0], a, c.position(windows[0], a), 0)
	}
	c.spend(len(windows))
	result, done := c.NewVariable(a.t), c.NewLabel()
	for i, w := range windows {
		position, next := c.position(w, a), c.NewLabel()
		isInside := c.fits(w, position, a.size)
		if i == len(windows)-1 {
			c.faultIf(isInside.Not(), a.fault())
		} else {
			c.JumpIf(isInside.Not(), next)
		}
		if w == ir.Constants && a.offset != 0 { // The sum of the address and the offset must not have wrapped.
			c.faultIf(c.Compare(ir.LessU, a.address, StackAddress).Not(), a.fault())
		}
		loaded := c.transfer(w, a, position, 0)
		if a.value == 0 {
			c.Emit(ir.Instr{Op: ir.Move, Dst: result, A: loaded})
		}
		if i < len(windows)-1 {
			c.JumpIf(ir.Cond{}, done)
			c.Place(next)
		}
	}
	c.Place(done)
	return result
}

// candidates returns the windows that could hold an access, with the likeliest first.
func (c *compiler) candidates(a access) (windows []ir.Window) {
	for _, w := range c.windowsOf(a) {
		size, isConst := c.ConstValue(c.sizeOf(w))
		if (a.value == 0 || isWritable(w)) && (!isConst || size >= uint64(a.size)) {
			windows = append(windows, w)
		}
	}
	if sum := c.Definition(a.address); sum.Op == ir.Add {
		base, _ := c.ConstValue(sum.B)
		if i := slices.Index(windows, windowAt(uint32(base))); i > 0 && base >= uint64(c.startOf(windows[i])) {
			windows[0], windows[i] = windows[i], windows[0]
		}
	}
	return windows
}

// transfer emits a load or a store whose bounds have been checked. It folds a load from a known position of the
// constants, and splits an access whose alignment is too small for a GPU.
func (c *compiler) transfer(w ir.Window, a access, position ir.Reg, offset uint32) ir.Reg {
	if at, isConst := c.ConstValue(position); isConst && w == ir.Constants {
		var word [8]byte
		if start := at + uint64(offset); start < uint64(len(c.module.constants)) {
			copy(word[:a.size], c.module.constants[start:])
		}
		return c.Const(a.t, binary.LittleEndian.Uint64(word[:]))
	}
	if a.alignment < min(a.size, 4) {
		return c.transferParts(w, a, position, offset)
	}
	in := ir.Instr{Op: ir.Store, Window: w, Size: uint8(a.size), A: position, B: a.value, Imm: offset}
	if a.value == 0 {
		in.Op, in.Dst = ir.Load, c.NewVariable(a.t)
	}
	c.Emit(in)
	return in.Dst
}

// transferParts emits a load or a store that is not aligned to its size as several smaller ones, each as wide as the
// alignment. It returns the value of a load.
func (c *compiler) transferParts(w ir.Window, a access, position ir.Reg, offset uint32) ir.Reg {
	part := access{t: a.t.Integer(), size: a.alignment, alignment: a.alignment}
	loaded := c.Const(part.t, 0)
	for at := uint32(0); at < a.size; at += part.size {
		if a.value == 0 {
			loaded = c.Apply(ir.Or, loaded, c.With(ir.Shl, c.transfer(w, part, position, offset+at), 8*uint64(at)))
			continue
		}
		part.value = c.With(ir.ShrU, c.reinterpret(part.t, a.value), 8*uint64(at))
		c.transfer(w, part, position, offset+at)
	}
	return c.reinterpret(a.t, loaded)
}

func (c *compiler) reinterpret(t ir.Type, x ir.Reg) ir.Reg {
	if c.TypeOf(x) == t {
		return x
	}
	return c.Cast(ir.Bitcast, t, x)
}
