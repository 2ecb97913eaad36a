package gokernel

import (
	"go/ast"
	goconstant "go/constant"
	"go/types"
)

// A member is an element or a field that a composite literal sets.
type member struct {
	path  []int // has one index, or more for a promoted field
	value ast.Expr
}

// members returns the elements or fields that a composite literal sets, and the type that stores them. For a slice
// literal, that type is the backing array.
func (t *translator) members(e *ast.CompositeLit, typ types.Type) (all []member, storage types.Type) {
	t.countLeaves(typ) // This refuses a map.
	structure, isStruct := typ.Underlying().(*types.Struct)
	index, length := 0, 0
	for _, value := range e.Elts {
		pair, hasKey := value.(*ast.KeyValueExpr)
		if hasKey && isStruct {
			field := t.info().Uses[pair.Key.(*ast.Ident)]
			_, path, _ := types.LookupFieldOrMethod(structure, false, field.Pkg(), field.Name())
			all = append(all, member{path, pair.Value})
			continue
		}
		if hasKey {
			key, _ := goconstant.Int64Val(goconstant.ToInt(t.info().Types[pair.Key].Value))
			index, value = int(key), pair.Value
		}
		all = append(all, member{[]int{index}, value})
		index++
		length = max(length, index)
	}
	if slice, ok := typ.Underlying().(*types.Slice); ok {
		return all, types.NewArray(slice.Elem(), int64(length))
	}
	return all, typ
}

func (t *translator) member(o operand, m member) operand {
	if is[*types.Struct](o.typ) {
		return t.follow(o, m.path)
	}
	return t.element(o, word(uint32(m.path[0])))
}

func (t *translator) literal(e *ast.CompositeLit) operand {
	typ := t.typeOf(e)
	if pointer, ok := typ.Underlying().(*types.Pointer); ok { // An element of []*T{{…}} has this type.
		return t.pointerToNew(e.Pos(), t.composite(t.members(e, pointer.Elem())))
	}
	if is[*types.Slice](typ) {
		return t.spanOf(t.pointerToNew(e.Pos(), t.composite(t.members(e, typ)))).as(typ)
	}
	return t.composite(t.members(e, typ))
}

// composite returns a struct or an array.
func (t *translator) composite(members []member, typ types.Type) operand {
	if t.isLarge(typ) && len(members) > maxLeaves/2 && !hasReferences(typ) {
		if data, ok := t.constantBytes(members, typ); ok {
			return operand{typ: typ, address: t.intern(data)}
		}
	}
	o := t.zero(typ)
	for _, m := range members {
		part := t.member(o, m)
		value := t.evaluateAs(m.value, part.typ)
		if o.address != nil {
			t.assign(part, value)
		} else {
			copy(part.terms, t.read(value))
		}
	}
	return o
}

// constantBytes returns the memory of a literal, if that consists of constants and other such literals. Its slices
// become read-only.
func (t *translator) constantBytes(members []member, typ types.Type) (data []byte, ok bool) {
	t.requireConstantsFit(sizeOf(typ))
	data = make([]byte, sizeOf(typ))
	for _, m := range members {
		part := t.member(operand{typ: typ, address: &address{}}, m)
		rest := data[part.address.offset:]
		nested, isLiteral := ast.Unparen(m.value).(*ast.CompositeLit)
		if isLiteral && !isReference(part.typ) {
			inner, ok := t.constantBytes(t.members(nested, part.typ))
			if !ok {
				return nil, false
			}
			copy(rest, inner)
			continue
		}
		value, ok := t.staticValue(m.value, part.typ)
		if !ok || !t.putConstants(rest, part.typ, t.read(value)) {
			return nil, false
		}
	}
	return data, true
}

// staticValue returns the value of a constant, or a literal of constants in read-only memory.
func (t *translator) staticValue(e ast.Expr, typ types.Type) (o operand, ok bool) {
	if known := t.info().Types[e]; known.Value != nil || known.IsNil() {
		return t.evaluateAs(e, typ), true
	}
	literal, isLiteral := ast.Unparen(e).(*ast.CompositeLit)
	if !isLiteral || is[*types.Pointer](typ) {
		return operand{}, false
	}
	members, storage := t.members(literal, typ)
	data, ok := t.constantBytes(members, storage)
	if !ok {
		return operand{}, false
	}
	o = operand{typ: storage, address: t.addConstant(data)}
	if is[*types.Slice](typ) {
		return t.spanOf(o).as(typ), true
	}
	return o, true
}
