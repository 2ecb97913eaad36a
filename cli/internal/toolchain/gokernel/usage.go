package gokernel

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
)

// A usage says which variables the code of a package may change.
type usage struct {
	locals  map[types.Object]mutability // fixed for all that are absent
	stores  map[types.Object]int        // the statements that assign to a local variable
	changes map[globalName][]change
}

// A globalName identifies a package-level variable.
type globalName struct{ path, name string }

// A change is a place that assigns to a package-level variable, or obtains a pointer into it.
type change struct {
	pos          token.Pos
	isAssignment bool
	function     *ast.FuncDecl // nil at package level
	path         []ast.Node    // from the file to the variable's name
}

func isGlobal(v *types.Var) bool { return v.Pkg() != nil && v.Parent() == v.Pkg().Scope() }

// analyse visits every identifier in a package, and returns which variables the package's code may change.
func analyse(pkg *source) usage {
	u := usage{map[types.Object]mutability{}, map[types.Object]int{}, map[globalName][]change{}}
	for _, file := range pkg.files {
		ast.PreorderStack(file, nil, func(n ast.Node, ancestors []ast.Node) bool {
			if name, ok := n.(*ast.Ident); ok {
				u.record(pkg.info, name, ancestors)
			}
			return true
		})
	}
	return u
}

// record notes whether one use of a variable's name may change the variable, by an assignment or by taking its address.
func (u usage) record(info *types.Info, name *ast.Ident, ancestors []ast.Node) {
	v, ok := info.Uses[name].(*types.Var)
	if !ok || v.IsField() {
		return
	}
	part, outer, isIndirect := widestPart(info, name, ancestors)
	parent := outer[len(outer)-1]
	assigns, addresses := isAssigned(part, parent), isAddressed(info, part, parent)
	switch {
	case isGlobal(v):
		if assigns || addresses || leaksPointer(info, part, parent) {
			function, _ := ancestors[1].(*ast.FuncDecl)
			key := globalName{v.Pkg().Path(), v.Name()}
			path := append(slices.Clip(ancestors), name)
			u.changes[key] = append(u.changes[key], change{name.Pos(), assigns, function, path})
		}
	case isIndirect:
	case addresses, assigns && isCaptured(v, ancestors):
		u.locals[v] = shared
	case assigns:
		u.locals[v] = max(u.locals[v], private)
		u.stores[v]++
	}
}

// widestPart extends a use of a variable x to the whole expression that selects a part of it, such as x.f[i]. It also
// returns that expression's ancestors in the syntax tree, and whether the selection dereferences a pointer or a slice.
func widestPart(info *types.Info, part ast.Expr, ancestors []ast.Node) (_ ast.Expr, _ []ast.Node, isIndirect bool) {
	for ; ; ancestors = ancestors[:len(ancestors)-1] {
		switch parent := ancestors[len(ancestors)-1].(type) {
		case *ast.ParenExpr:
		case *ast.StarExpr:
			isIndirect = true
		case *ast.IndexExpr:
			if parent.X != part {
				return part, ancestors, isIndirect
			}
			isIndirect = isIndirect || isReference(info.TypeOf(part))
		case *ast.SelectorExpr:
			selection := info.Selections[parent]
			if selection != nil && selection.Kind() != types.FieldVal {
				return part, ancestors, isIndirect
			}
			isIndirect = isIndirect || selection != nil && selection.Indirect()
		default:
			return part, ancestors, isIndirect
		}
		part = ancestors[len(ancestors)-1].(ast.Expr)
	}
}

// isReference reports whether the elements of a type lie outside its values.
func isReference(typ types.Type) bool {
	return is[*types.Pointer](typ) || is[*types.Slice](typ) || isString(typ)
}

func isAssigned(part ast.Expr, parent ast.Node) bool {
	switch parent := parent.(type) {
	case *ast.AssignStmt:
		return slices.Contains(parent.Lhs, part)
	case *ast.IncDecStmt:
		return true
	case *ast.RangeStmt:
		return parent.X != part
	}
	return false
}

// isAddressed reports whether parent takes the address of its operand part: with &, by slicing an array, or by
// selecting a method with a pointer receiver.
func isAddressed(info *types.Info, part ast.Expr, parent ast.Node) bool {
	switch parent := parent.(type) {
	case *ast.UnaryExpr:
		return parent.Op == token.AND
	case *ast.SliceExpr:
		return parent.X == part && !isReference(info.TypeOf(part))
	case *ast.SelectorExpr:
		receiver := info.Selections[parent].Obj().(*types.Func).Signature().Recv()
		return is[*types.Pointer](receiver.Type()) && !is[*types.Pointer](info.TypeOf(part))
	}
	return false
}

// leaksPointer reports whether reading a part of a variable gives a pointer through which code could change the rest.
func leaksPointer(info *types.Info, part ast.Expr, parent ast.Node) bool {
	typ := info.TypeOf(part)
	switch parent := parent.(type) {
	case *ast.CallExpr:
		if name := builtinName(info, parent); name == "len" || name == "cap" {
			return false
		}
	case *ast.RangeStmt:
		if slice, ok := typ.Underlying().(*types.Slice); ok {
			return parent.Value != nil && hasReferences(slice.Elem())
		}
	}
	return hasReferences(typ) && !is[*types.Signature](typ)
}

// isCaptured reports whether code is in a function literal that v is declared outside of.
func isCaptured(v *types.Var, ancestors []ast.Node) bool {
	return slices.ContainsFunc(ancestors, func(n ast.Node) bool {
		_, isLiteral := n.(*ast.FuncLit)
		return isLiteral && v.Pos() < n.Pos()
	})
}

// builtinName returns the name of the built-in function that is called, or "".
func builtinName(info *types.Info, call *ast.CallExpr) string {
	if !info.Types[call.Fun].IsBuiltin() {
		return ""
	}
	return types.ExprString(ast.Unparen(call.Fun))
}
