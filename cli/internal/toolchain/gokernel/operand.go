package gokernel

import (
	"go/types"
	"slices"
)

// An operand is a value or a variable, or a part of one. It is in memory, in the locals of a mutable variable, or a
// list of terms.
type operand struct {
	typ     types.Type
	address *address
	terms   []term
	owner   *variable // nil in memory, and for the value of an expression
	first   int       // the number of its first leaf within the owner

	isTemporary bool // Nothing else refers to its memory, so a variable can take that over.
	isZero      bool // Its memory has just been allocated, and needs no clearing.
}

// A variable is one that is not in memory.
type variable struct {
	place  place
	depth  int    // of its scope
	reach  int    // the depth of the innermost scope that it may point into
	locals []term // nil if it never changes
	isRead bool   // Emitted code relies on the regions of its pointers.
}

func scalar(typ types.Type, x term) operand { return operand{typ: typ, terms: []term{x}} }

func (o operand) isMutable() bool { return o.owner != nil && o.owner.locals != nil }

// read returns the leaves of an operand that is not large.
func (t *translator) read(o operand) (terms []term) {
	switch {
	case o.address != nil:
		a, leaves := *o.address, t.leaves(o.typ)
		if len(leaves) > 1 {
			a.base = t.atom(a.base)
		}
		for _, l := range leaves {
			terms = append(terms, t.loadLeaf(a, l))
		}
		return terms
	case o.isMutable():
		o.owner.isRead = true
		return slices.Clone(o.owner.locals[o.first:][:t.countLeaves(o.typ)])
	}
	return slices.Clone(o.terms)
}

// part returns a field or an element, given its offset and the number of leaves before it.
func (t *translator) part(o operand, typ types.Type, offset uint32, first int) operand {
	o.typ = typ
	o.first += first
	if o.address != nil {
		o.address = o.address.plus(offset)
	} else if !o.isMutable() {
		o.terms = o.terms[first:][:t.countLeaves(typ)]
	}
	return o
}

func (t *translator) field(o operand, index int) operand {
	fields, first := fieldsOf(o.typ.Underlying().(*types.Struct)), 0
	for _, f := range fields[:index] {
		first += t.countLeaves(f.Type())
	}
	return t.part(o, fields[index].Type(), uint32(sizes().Offsetsof(fields)[index]), first)
}

// element returns an element of an array, whose index has been checked.
func (t *translator) element(array operand, index term) operand {
	typ := array.typ.Underlying().(*types.Array)
	if i, ok := index.bits(); ok && i < uint64(typ.Len()) {
		return t.part(array, typ.Elem(), uint32(i)*sizeOf(typ.Elem()), int(i)*t.countLeaves(typ.Elem()))
	}
	return operand{typ: typ.Elem(), address: t.inMemory(array).element(index, sizeOf(typ.Elem()))}
}

// inMemory returns the address of an operand. An operand that is only a value is first copied to memory.
func (t *translator) inMemory(o operand) *address {
	if o.address != nil {
		return o.address
	}
	if data := make([]byte, sizeOf(o.typ)); !o.isMutable() && t.putConstants(data, o.typ, o.terms) {
		return t.intern(data)
	}
	if o.owner != nil {
		t.hints.inMemory[o.owner.place] = true
		t.restart()
	}
	return t.copyOf(o).address
}

// copyOf returns a temporary in memory.
func (t *translator) copyOf(o operand) operand {
	duplicate := t.allocate(o.typ)
	t.assign(duplicate, o)
	duplicate.isZero = false
	return duplicate
}

// snapshot returns the current value of an operand, in a form that later assignments cannot change. It avoids the copy
// if the value's mutability is already no greater than most.
func (t *translator) snapshot(o operand, most mutability) operand {
	if !t.isLarge(o.typ) {
		terms := t.read(o)
		for i, x := range terms {
			terms[i] = t.pin(x, most)
		}
		return operand{typ: o.typ, terms: terms}
	}
	return t.snapshotInMemory(o, most)
}

func (t *translator) snapshotInMemory(o operand, most mutability) operand {
	if o.address == nil || o.address.mutability > most {
		return t.copyOf(o)
	}
	return t.pinAddress(o, most)
}

// pinAddress evaluates the address of an operand now, so that it names the same variable even if the indices or
// pointers in its expression change later.
func (t *translator) pinAddress(o operand, most mutability) operand {
	if o.address != nil {
		o.address = o.address.plus(0)
		o.address.base = t.pin(o.address.base, most)
	}
	return o
}

// zero returns the zero value of a type.
func (t *translator) zero(typ types.Type) operand {
	if t.isLarge(typ) {
		return t.zeroInMemory(t.allocate(typ))
	}
	o := operand{typ: typ}
	for _, l := range t.leaves(typ) {
		switch {
		case l.number == types.Invalid:
			o.terms = append(o.terms, term{})
		case l.isPointer():
			o.terms = append(o.terms, nilPointer())
		default:
			o.terms = append(o.terms, constant(valueTypeOf(l.number), 0))
		}
	}
	return o
}

// zeroInMemory clears new memory.
func (t *translator) zeroInMemory(o operand) operand {
	switch {
	case o.isZero:
	case t.isLarge(o.typ):
		t.clearBytes(*o.address, word(sizeOf(o.typ)))
	default:
		t.assign(o, t.zero(o.typ))
	}
	o.isZero = false
	return o
}

// declare creates a variable with an initial value. The argument changes says what may assign to the variable. If
// nothing does, the variable can alias the value instead of copying it, provided that the value's mutability is no
// greater than most.
func (t *translator) declare(at place, changes mutability, value operand, most mutability) operand {
	if t.isLarge(value.typ) || t.hints.inMemory[at] {
		if changes == fixed {
			value = t.snapshotInMemory(value, most)
		} else if !value.isTemporary {
			value = t.copyOf(value)
		}
		t.declared = t.top
		a := *value.address
		a.region.depth, a.mutability = t.depth, max(a.mutability, changes)
		return operand{typ: value.typ, address: &a}
	}
	if changes == fixed {
		o := t.snapshot(value, most)
		o.owner = &variable{place: at, depth: t.depth}
		return o
	}
	o := t.newVariable(at, value.typ, changes)
	t.assign(o, value)
	return o
}

// newVariable returns a mutable variable in locals, which has no value yet.
func (t *translator) newVariable(at place, typ types.Type, changes mutability) operand {
	v := &variable{place: at, depth: t.depth, reach: t.depth, locals: []term{}}
	for i, l := range t.leaves(typ) {
		if l.number == types.Invalid {
			t.refuseFunctionVariable()
		}
		local := t.newLocal(valueTypeOf(l.number))
		local.mutability, local.region = changes, t.hints.regions[pointerLeaf{at, i}]
		v.locals = append(v.locals, local)
	}
	return operand{typ: typ, owner: v}
}

func (t *translator) refuseFunctionVariable() {
	t.refuse("a kernel must know which function it calls; keep a function in a parameter or a variable that never " +
		"changes, or choose with a switch")
}

// assign stores a value. All its leaves are computed before the first is stored.
func (t *translator) assign(to, value operand) {
	if to.address == nil {
		t.assignLocals(to, t.read(value))
		return
	}
	t.requireWritable(to.address.region)
	if t.isLarge(to.typ) {
		t.copyBytes(*to.address, *value.address, word(sizeOf(to.typ)))
		return
	}
	leaves := t.leaves(to.typ)
	if len(leaves) > 1 {
		to, value = t.pinAddress(to, shared), t.snapshot(value, shared)
	}
	for i, x := range t.read(value) {
		t.storeLeaf(*to.address, leaves[i], x)
	}
}

// assignLocals stores terms in the Wasm locals of a variable. It computes all terms before it sets the first local.
func (t *translator) assignLocals(to operand, terms []term) {
	if !to.isMutable() {
		t.requireWritable(region{isReadOnly: true})
	}
	locals := to.owner.locals[to.first:][:len(terms)]
	for i, l := range t.leaves(to.typ) {
		if l.isPointer() {
			terms[i] = t.admitPointer(to.owner, to.first+i, terms[i])
		}
	}
	if len(terms) == 1 {
		t.set(locals[0], terms[0])
		return
	}
	t.push(terms...)
	for _, local := range slices.Backward(locals) {
		t.set(local, term{})
	}
}

// admitPointer prepares to store the pointer p in a leaf of the variable v, and returns the value to store. It widens
// the leaf's region to cover the pointer, and restarts the translation if emitted code relied on the narrower region.
func (t *translator) admitPointer(v *variable, leaf int, p term) term {
	t.requireLifetime(p, v.reach)
	if p.target != nil {
		t.inMemory(*p.target)
	}
	old := v.locals[leaf].region
	joined := old.join(p.region)
	v.locals[leaf].region = joined
	t.hints.regions[pointerLeaf{v.place, leaf}] = joined
	if joined != old && (v.isRead || old.window != nowhere && old.window != joined.window) {
		t.restart()
	}
	return t.rebase(p, joined.window)
}

func (t *translator) requireLifetime(p term, depth int) {
	if p.region.depth > depth {
		t.shareScope(p.region.depth)
		t.refuse("this pointer, slice or function would outlive the variables that it refers to, and a kernel has " +
			"no heap; return the value itself, or declare the variables further out")
	}
}

// pointerTo takes an address. That does not yet move a variable to memory.
func (t *translator) pointerTo(o operand) operand {
	typ := types.NewPointer(o.typ)
	if o.isMutable() {
		return scalar(typ, term{target: &o, region: region{depth: o.owner.depth}})
	}
	return scalar(typ, t.inMemory(o).pointer())
}

// dereference returns the variable that a pointer points to. It emits a nil check if the pointer may be nil.
func (t *translator) dereference(pointer operand) operand {
	typ, p := pointer.typ.Underlying().(*types.Pointer).Elem(), t.read(pointer)[0]
	if p.target != nil {
		target := *p.target
		target.typ = typ
		return target
	}
	if p.region.mayBeNil {
		p = t.atom(p)
		t.faultIf(apply(equal, p, word(nilAddress)), "nil pointer dereference")
	}
	return operand{typ: typ, address: addressAt(p)}
}
