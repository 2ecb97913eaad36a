package gokernel

import (
	"go/types"
	"slices"
	"strings"
)

// maxLeaves is the most scalars that a value outside memory has.
const maxLeaves = 64

// A leaf is one of the scalars into which a type is flattened. A slice has a pointer, a length and a capacity.
type leaf struct {
	offset  uint32
	number  types.BasicKind // UnsafePointer for a pointer, and Invalid for a function
	isBlank bool            // Comparisons skip it.
}

func (l leaf) isPointer() bool { return l.number == types.UnsafePointer }

func sizes() types.Sizes { return types.SizesFor("gc", "wasm") }

// sizeOf returns the bytes of a type. It saturates at a size that no window has.
func sizeOf(typ types.Type) uint32 { return uint32(min(uint64(sizes().Sizeof(typ)), 1<<32-1)) }

func is[T types.Type](typ types.Type) bool {
	_, ok := typ.Underlying().(T)
	return ok
}

// kindOf returns the kind of a basic type, or Invalid.
func kindOf(typ types.Type) types.BasicKind {
	if basic, ok := types.Default(typ).Underlying().(*types.Basic); ok {
		return basic.Kind()
	}
	return types.Invalid
}

func has(kind types.BasicKind, property types.BasicInfo) bool {
	return types.Typ[kind].Info()&property != 0
}

func isString(typ types.Type) bool { return kindOf(typ) == types.String }

// bitsOf returns the width of a number.
func bitsOf(kind types.BasicKind) uint64 { return 8 * uint64(sizeOf(types.Typ[kind])) }

// partOf returns the kind of a complex number's parts.
func partOf(kind types.BasicKind) types.BasicKind {
	if kind == types.Complex64 {
		return types.Float32
	}
	return types.Float64
}

// valueTypeOf returns the type that holds a scalar. Narrow integers are extended according to their sign.
func valueTypeOf(kind types.BasicKind) valueType {
	switch kind {
	case types.Float32:
		return f32
	case types.Float64:
		return f64
	case types.Int, types.Uint, types.Int64, types.Uint64, types.Uintptr:
		return i64
	}
	return i32
}

// arrayTypeName returns the name of a type of package array, and "" for any other type.
func arrayTypeName(typ types.Type) string {
	named, ok := types.Unalias(typ).(*types.Named)
	if !ok || named.Obj().Pkg() == nil || !strings.HasSuffix(named.Obj().Pkg().Path(), arrayPackage) {
		return ""
	}
	return named.Obj().Name()
}

// accumulatorOf returns the number of the import that serves an accumulator's type, or -1 for any other type.
func accumulatorOf(typ types.Type) int {
	return slices.Index([]string{"Sums", "Minima", "Maxima"}, arrayTypeName(typ))
}

func isList(typ types.Type) bool { return arrayTypeName(typ) == "List" }

// hasReferences reports whether a value of a type can lead to memory that code may change.
func hasReferences(typ types.Type) bool {
	return contains(typ, func(part types.Type) bool { return kindOf(part) == types.Invalid })
}

// isPlain reports whether a type consists only of numbers and booleans.
func isPlain(typ types.Type) bool {
	return !contains(typ, func(part types.Type) bool { return !has(kindOf(part), types.IsNumeric|types.IsBoolean) })
}

// contains reports whether a predicate holds for any part of a type that is not a struct or an array.
func contains(typ types.Type, holds func(types.Type) bool) bool {
	switch u := typ.Underlying().(type) {
	case *types.Array:
		return contains(u.Elem(), holds)
	case *types.Struct:
		return slices.ContainsFunc(fieldsOf(u), func(f *types.Var) bool { return contains(f.Type(), holds) })
	}
	return holds(typ)
}

func fieldsOf(s *types.Struct) []*types.Var { return slices.Collect(s.Fields()) }

// isLarge reports whether the values of a type are always in memory.
func (t *translator) isLarge(typ types.Type) bool { return t.countLeaves(typ) > maxLeaves }

// countLeaves returns the number of a type's leaves. It stops counting soon after maxLeaves.
func (t *translator) countLeaves(typ types.Type) (n int) {
	switch u := typ.Underlying().(type) {
	case *types.Array:
		return int(min(u.Len(), maxLeaves+1)) * min(t.countLeaves(u.Elem()), maxLeaves+1)
	case *types.Struct:
		if accumulatorOf(typ) < 0 && !isList(typ) {
			for field := range u.Fields() {
				n += t.countLeaves(field.Type())
			}
			return n
		}
	}
	return len(t.leaves(typ))
}

// leaves flattens a type that is not large. It refuses the types that kernels lack.
func (t *translator) leaves(typ types.Type) (all []leaf) {
	// A length has 32 bits, because no window is longer.
	pointer := leaf{number: types.UnsafePointer}
	length, capacity := leaf{offset: 8, number: types.Int32}, leaf{offset: 16, number: types.Int32}
	include := func(part types.Type, offset uint32, isBlank bool) {
		for _, l := range t.leaves(part) {
			all = append(all, leaf{l.offset + offset, l.number, l.isBlank || isBlank})
		}
	}
	switch u := typ.Underlying().(type) {
	case *types.Pointer:
		return []leaf{pointer}
	case *types.Slice:
		return []leaf{pointer, length, capacity}
	case *types.Signature:
		return []leaf{{}}
	case *types.Array:
		for i := range uint32(min(u.Len(), maxLeaves)) {
			include(u.Elem(), i*sizeOf(u.Elem()), false)
		}
		return all
	case *types.Struct:
		if accumulatorOf(typ) >= 0 {
			return []leaf{{number: types.Int32}, {offset: 4, number: types.Int32}} // the first cell, and the length
		}
		if isList(typ) {
			return listLeaves()
		}
		for i, offset := range sizes().Offsetsof(fieldsOf(u)) {
			include(u.Field(i).Type(), uint32(offset), u.Field(i).Name() == "_")
		}
		return all
	case *types.Interface:
		t.refuse("a kernel has no interfaces, such as %s; use a concrete type or a type parameter", typeName(typ))
	case *types.Map:
		t.refuse("a kernel has no maps; use an array, or search a sorted slice")
	case *types.Chan:
		t.refuse("a kernel has no channels, because its items are independent; return a result or use array.Sums")
	}
	switch kind := kindOf(typ); {
	case kind == types.String:
		return []leaf{pointer, length}
	case has(kind, types.IsComplex):
		return []leaf{{number: partOf(kind)}, {offset: sizeOf(types.Typ[kind]) / 2, number: partOf(kind)}}
	case has(kind, types.IsNumeric|types.IsBoolean):
		return []leaf{{number: kind}}
	}
	t.refuse("a kernel cannot use the type %s; math.Float64bits and its relatives reinterpret numbers", typeName(typ))
	return nil
}

func typeName(typ types.Type) string {
	return types.TypeString(typ, func(p *types.Package) string {
		if p.Name() == "main" {
			return ""
		}
		return p.Name()
	})
}

// typeArguments maps the type parameters of an inlined function to types that have none.
type typeArguments map[*types.TypeParam]types.Type

// substitute replaces the type parameters in a type. It leaves signatures alone, because they have no layout.
func (arguments typeArguments) substitute(typ types.Type) types.Type {
	if len(arguments) == 0 {
		return typ
	}
	switch u := types.Unalias(typ).(type) {
	case *types.TypeParam:
		if arguments[u] != nil {
			return arguments[u]
		}
	case *types.Pointer:
		return types.NewPointer(arguments.substitute(u.Elem()))
	case *types.Slice:
		return types.NewSlice(arguments.substitute(u.Elem()))
	case *types.Array:
		return types.NewArray(arguments.substitute(u.Elem()), u.Len())
	case *types.Struct:
		fields := fieldsOf(u)
		for i, f := range fields {
			fields[i] = types.NewField(f.Pos(), f.Pkg(), f.Name(), arguments.substitute(f.Type()), f.Embedded())
		}
		return types.NewStruct(fields, nil)
	case *types.Named:
		if u.TypeArgs().Len() > 0 {
			instance, _ := types.Instantiate(nil, u.Origin(), arguments.substituteAll(u.TypeArgs()), false)
			return instance
		}
	}
	return typ
}

func (arguments typeArguments) substituteAll(list *types.TypeList) (all []types.Type) {
	for typ := range list.Types() {
		all = append(all, arguments.substitute(typ))
	}
	return all
}
