package gokernel

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

// This file proves that the module only reads a table which it shares with a kernel. It follows each slice of the
// table, and each pointer into it, through local variables and into the functions that get it. Whatever it cannot
// follow counts as a change.

// A readProof follows the references into one table, whose elements hold no references of their own.
type readProof struct {
	*program
	// followed holds the variables that have been given a reference. Their uses are checked once, which ends recursion.
	followed map[*types.Var]bool
}

// onlyReads reports whether the code at an escape site cannot change the variable.
func (p *program) onlyReads(e escapeSite) bool {
	typ := e.pkg.info.TypeOf(e.path[len(e.path)-1].(*ast.Ident))
	slice, isSlice := typ.Underlying().(*types.Slice)
	if isSlice {
		typ = slice.Elem()
	}
	return !hasReferences(typ) && readProof{p, map[*types.Var]bool{}}.use(e.pkg, e.path, isSlice)
}

// use reports whether the table is only read through the expression at the end of a path from its file. The expression
// is a reference into the table, or else a part of the table itself.
func (r readProof) use(pkg *source, path []ast.Node, isReference bool) bool {
	e, outer := path[len(path)-1].(ast.Expr), path[:len(path)-1]
	parent := outer[len(outer)-1]
	if isAssigned(e, parent) {
		_, isName := e.(*ast.Ident)
		return isReference && isName // A variable gets another reference.
	}
	switch parent := parent.(type) {
	case *ast.ParenExpr:
		return r.use(pkg, outer, isReference)
	case *ast.StarExpr:
		return r.use(pkg, outer, false)
	case *ast.IndexExpr:
		if parent.X == e {
			return r.use(pkg, outer, false)
		}
	case *ast.SliceExpr:
		if parent.X == e {
			return r.use(pkg, outer, true)
		}
	case *ast.UnaryExpr:
		if parent.Op == token.AND {
			return !isReference && r.use(pkg, outer, true)
		}
	case *ast.SelectorExpr:
		return r.selection(pkg, outer, isReference)
	}
	return !isReference || r.handOver(pkg, e, outer)
}

// selection is use for a path that ends with a selector, whose operand is or refers to the table.
func (r readProof) selection(pkg *source, path []ast.Node, isReference bool) bool {
	selector := path[len(path)-1].(*ast.SelectorExpr)
	selection := pkg.info.Selections[selector]
	switch {
	case selection == nil: // The table is of another package.
		return r.use(pkg, path, isReference)
	case selection.Kind() == types.FieldVal:
		return r.use(pkg, path, false)
	case isAddressed(pkg.info, selector.X, selector):
		return !isReference && r.parameter(selection.Obj().(*types.Func), 0)
	}
	return !isReference || r.parameter(selection.Obj().(*types.Func), 0)
}

// handOver reports whether the table is only read by the node at the end of a path, which gets the reference e.
func (r readProof) handOver(pkg *source, e ast.Expr, path []ast.Node) bool {
	var target ast.Expr
	switch parent := path[len(path)-1].(type) {
	case *ast.RangeStmt, *ast.BinaryExpr:
		return true
	case *ast.CallExpr:
		return r.argument(pkg, parent, slices.Index(parent.Args, e))
	case *ast.AssignStmt:
		target = parent.Lhs[slices.Index(parent.Rhs, e)]
	case *ast.ValueSpec:
		target = parent.Names[slices.Index(parent.Values, e)]
	}
	name, _ := target.(*ast.Ident)
	if name == nil || name.Name == "_" {
		return name != nil
	}
	v, ok := pkg.info.ObjectOf(name).(*types.Var)
	return ok && (v.Kind() == types.LocalVar || v.Kind() == types.ParamVar) && r.variable(pkg, path[1], v)
}

// argument reports whether a call only reads through its argument i.
func (r readProof) argument(pkg *source, call *ast.CallExpr, i int) bool {
	if i < 0 || pkg.info.Types[call.Fun].IsType() {
		return i == 0 && isString(pkg.info.TypeOf(call))
	}
	switch builtinName(pkg.info, call) {
	case "len", "cap":
		return true
	case "copy":
		return i == 1
	case "append":
		return i == 1 && call.Ellipsis.IsValid()
	}
	f := staticCallee(pkg.info, call)
	switch {
	case f == nil:
		return false
	case isKnownReader(f, pkg.info.TypeOf(call.Args[i])):
		return true
	case f.Signature().Variadic() && i >= f.Signature().Params().Len()-1 && !call.Ellipsis.IsValid():
		return false
	case f.Signature().Recv() != nil:
		return r.parameter(f, i+1)
	}
	return r.parameter(f, i)
}

// staticCallee returns the declared function or method that a call names, or nil.
func staticCallee(info *types.Info, call *ast.CallExpr) *types.Func {
	e := unindexed(call.Fun)
	if selector, ok := e.(*ast.SelectorExpr); ok {
		if selection := info.Selections[selector]; selection != nil && selection.Kind() != types.MethodVal {
			return nil
		}
		e = selector.Sel
	}
	name, _ := e.(*ast.Ident)
	f, _ := info.Uses[name].(*types.Func)
	return f
}

// isKnownReader reports whether a function only reads an argument of some type, although it uses reflection or unsafe
// pointers for that.
func isKnownReader(f *types.Func, argument types.Type) bool {
	switch path := f.Pkg().Path(); {
	case strings.HasSuffix(path, arrayPackage):
		return slices.Contains([]string{"FromSlice", "FromSliceExact", "Map", "MapAll"}, functionName(f))
	case path == "fmt" || path == "log":
		prints := strings.Contains(strings.ToLower(f.Name()), "print")
		return prints && types.NewMethodSet(argument).Len() == 0 // A method such as String could change the table.
	}
	return false
}

// parameter reports whether a function only reads through its parameter i, where a receiver comes first.
func (r readProof) parameter(f *types.Func, i int) bool {
	if f.Pkg() == nil {
		return false
	}
	pkg, err := r.load(f.Pkg().Path())
	if err != nil {
		return false
	}
	decl := pkg.functions[functionName(f)]
	if decl == nil || decl.Body == nil || f.Signature().Recv() != nil && receiverType(f) == nil {
		return false
	}
	return r.variable(pkg, decl, parametersOf(pkg.info.Defs[decl.Name].(*types.Func).Signature())[i])
}

// variable reports whether all uses of a variable within a top-level declaration only read through it.
func (r readProof) variable(pkg *source, decl ast.Node, v *types.Var) bool {
	if r.followed[v] {
		return true
	}
	r.followed[v] = true
	ok := true
	ast.PreorderStack(decl, []ast.Node{nil}, func(n ast.Node, ancestors []ast.Node) bool { // The nil stands for the file.
		if name, isName := n.(*ast.Ident); isName && pkg.info.Uses[name] == v {
			ok = ok && r.use(pkg, append(slices.Clip(ancestors), n), true)
		}
		return ok
	})
	return ok
}
