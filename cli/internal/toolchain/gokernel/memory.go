package gokernel

import (
	"encoding/binary"
	"go/types"
	"math"

	"idlemesh/gpu/device/custom"
)

// A window is the part of memory that a pointer is known to point into. The pointer's value is relative to its start.
type window uint8

const (
	nowhere window = iota // The pointer is nil.
	inConstants
	inStack
	inRow
	inInputs
	anywhere
)

func (w window) start() uint32 {
	return [...]uint32{inStack: custom.StackAddress, inRow: custom.RowAddress, inInputs: custom.InputsAddress,
		anywhere: 0}[w]
}

// nilAddress is the value of nil, because zero is the first address of a window.
const nilAddress = math.MaxUint32

// A region holds what is known about the target of a pointer.
type region struct {
	window     window
	depth      int // depth of the innermost scope whose variables the pointer may point to
	isReadOnly bool
	mayBeNil   bool
}

func (r region) join(s region) region {
	switch {
	case r.window == nowhere:
		r.window = s.window
	case s.window != nowhere && s.window != r.window:
		r.window = anywhere
	}
	return region{r.window, max(r.depth, s.depth), r.isReadOnly || s.isReadOnly, r.mayBeNil || s.mayBeNil}
}

func nilPointer() term {
	p := word(nilAddress)
	p.region.mayBeNil = true
	return p
}

// An address is a place in memory.
type address struct {
	base       term
	offset     uint32
	region     region
	mutability mutability
}

func (a address) plus(offset uint32) *address {
	a.offset += offset
	return &a
}

func (a address) pointer() term {
	p := apply(add, a.base, word(a.offset))
	p.region = a.region
	return p
}

func (a address) absolute() term { return apply(add, a.base, word(a.offset+a.region.window.start())) }

// addressAt returns the address that a pointer holds, which is not nil.
func addressAt(p term) *address {
	a := &address{base: p, region: p.region, mutability: shared}
	a.region.mayBeNil = false
	if bits, ok := p.bits(); ok {
		a.base, a.offset = word(0), uint32(bits)
	}
	if p.region.window == inConstants || p.region.window == inInputs {
		a.mutability = fixed
	}
	return a
}

// element returns the address of an element, whose index has been checked.
func (a address) element(index term, size uint32) *address {
	offset := apply(multiply, index, word(size))
	if bits, ok := offset.bits(); ok {
		return a.plus(uint32(bits))
	}
	a.base = apply(add, a.base, offset)
	return &a
}

// rebase converts the pointer p for storage in a variable whose pointers are relative to the window w. If that variable
// may point anywhere, the pointer becomes an absolute address.
func (t *translator) rebase(p term, w window) term {
	start := p.region.window.start()
	if w != anywhere || start == 0 {
		return p
	}
	if !p.region.mayBeNil {
		return apply(add, p, word(start))
	}
	p = t.atom(p)
	return choose(apply(equal, p, word(nilAddress)), p, apply(add, p, word(start)))
}

// access returns a load or a store. Its offset names the window, which makes the device's own check cheap.
func (a address) access(op opcode, l leaf) instruction {
	return instruction{op: op, immediate: uint64(a.region.window.start() + a.offset + l.offset)}
}

// A pointer that is stored in memory holds its absolute address plus one, so that zeroed memory reads as nil. Such a
// pointer only ever points to read-only data.

// loadLeaf returns the term that loads one leaf of the value at an address.
func (t *translator) loadLeaf(a address, l leaf) term {
	kind := valueTypeOf(l.number)
	op := opLoad + opcode(kind)
	switch l.number {
	case types.Invalid:
		t.refuseFunctionVariable()
	case types.Bool, types.Uint8:
		op = opLoad8U
	case types.Int8:
		op = opLoad8S
	case types.Uint16:
		op = opLoad16U
	case types.Int16:
		op = opLoad16S
	}
	x := compute(kind, a.access(op, l), a.base)
	if l.isPointer() {
		x = apply(subtract, x, word(1))
		x.region = region{window: anywhere, isReadOnly: true, mayBeNil: true}
	} else if op == opLoad8U {
		x.limit = 1 << 8
	}
	return x
}

// storeLeaf emits the store of x into one leaf of the value at an address. It refuses to store a function value, or a
// pointer to a local variable.
func (t *translator) storeLeaf(a address, l leaf, x term) {
	op := opStore + opcode(valueTypeOf(l.number))
	switch l.number {
	case types.Invalid:
		t.refuseFunctionVariable()
	case types.Bool, types.Uint8, types.Int8:
		op = opStore8
	case types.Uint16, types.Int16:
		op = opStore16
	case types.UnsafePointer:
		if x.region.depth > 0 {
			t.refuse("a kernel cannot keep a pointer to a local variable, or a slice of it, in an array or in a " +
				"struct that is in memory; keep an index, or pass the pointer as an argument")
		}
		x = apply(add, t.rebase(x, anywhere), word(1))
	}
	t.emit(a.access(op, l), a.base, x)
}

func (t *translator) requireWritable(r region) {
	if r.isReadOnly {
		t.refuseUse("a kernel can only read its slice parameters and package-level variables; copy the elements to a " +
			"local array, return them, or use array.Sums")
	}
}

func (t *translator) copyBytes(to, from address, size term) {
	t.requireWritable(to.region)
	t.emit(instruction{op: opMemoryCopy}, to.absolute(), from.absolute(), size)
}

func (t *translator) clearBytes(a address, size term) {
	t.requireWritable(a.region)
	t.emit(instruction{op: opMemoryFill}, a.absolute(), word(0), size)
}

// A scope tracks the stack memory in use within a Go block. Kernels have no recursion, so the stack is laid out at
// translation, and every variable has a constant address.
type scope struct {
	depth    int
	declared uint32 // the end of its variables
	top      uint32 // the end of the current statement's temporaries
}

// openScope returns the function that closes the scope.
func (t *translator) openScope() (closeScope func()) {
	outer := t.scope
	t.scope = scope{outer.depth + 1, outer.top, outer.top}
	return func() { t.scope = outer }
}

const maxAlignment = 8

func alignUp(n, alignment uint32) uint32 { return (n + alignment - 1) / alignment * alignment }

// allocate returns memory that lasts until the end of the statement.
func (t *translator) allocate(typ types.Type) operand {
	size := sizeOf(typ)
	if size > custom.MaxStack-t.top {
		t.refuseUse("the stack of %d bytes has no room for %s, which takes %d after %d of other variables; use "+
			"smaller arrays or pointers to them, or a named result of the kernel, which is not on the stack",
			custom.MaxStack, typeName(typ), size, t.top)
	}
	a := &address{base: word(0), offset: t.top, region: region{window: inStack, depth: t.depth}}
	isUntouched := t.loops == 0 && t.top >= t.stackSize
	t.top += alignUp(size, maxAlignment)
	t.stackSize = max(t.stackSize, t.top)
	return operand{typ: typ, address: a, isTemporary: true, isZero: isUntouched}
}

const (
	constantsAddress = 0x1000
	maxConstants     = 256 << 10
)

// constants holds the kernel's data segment.
type constants struct {
	data     []byte
	interned map[string]uint32
}

// addConstant returns the address of a new copy of some bytes.
func (t *translator) addConstant(data []byte) *address {
	offset := uint32(len(t.data))
	t.data = append(t.data, data...)
	t.data = append(t.data, make([]byte, maxAlignment-len(data)%maxAlignment)...)
	t.requireConstantsFit(uint32(len(t.data)))
	return constantAt(offset)
}

func (t *translator) requireConstantsFit(size uint32) {
	if size > maxConstants {
		t.refuse("a kernel's tables and strings have at most %d KiB; pass this one as a slice", maxConstants>>10)
	}
}

// intern returns the address of constant bytes. Equal bytes share one copy, so the address must not serve as an
// identity.
func (t *translator) intern(data []byte) *address {
	if offset, ok := t.interned[string(data)]; ok {
		return constantAt(offset)
	}
	if t.interned == nil {
		t.interned = map[string]uint32{}
	}
	t.interned[string(data)] = uint32(len(t.data))
	return t.addConstant(data)
}

func constantAt(offset uint32) *address {
	constants := region{window: inConstants, isReadOnly: true}
	return &address{base: word(0), offset: constantsAddress + offset, region: constants}
}

// putConstants writes the terms of a value as memory holds them, and reports whether all are constants.
func (t *translator) putConstants(data []byte, typ types.Type, terms []term) bool {
	for i, l := range t.leaves(typ) {
		bits, ok := terms[i].bits()
		if !ok || terms[i].region.window > inConstants {
			return false
		}
		if l.isPointer() {
			bits = uint64(uint32(bits + 1))
		}
		copy(data[l.offset:], binary.LittleEndian.AppendUint64(nil, bits)[:sizeOf(types.Typ[l.number])])
	}
	return true
}
