package main

import (
	"cmp"
	"fmt"
	"go/types"
	"regexp"
	"strings"

	"golang.org/x/exp/apidiff"
)

// A generator writes a Go file that assigns every export of a module to a variable of its old type.
type generator struct {
	oldPath, newPath string
	imports          map[string]string // import path → local name
	body             strings.Builder
	uses             int
}

// generateProgram returns the generated Go source and the number of API uses in it. newPath is the module's current
// import path.
func generateProgram(old *apidiff.Module, newPath string) (source string, uses int) {
	g := &generator{oldPath: old.Path, newPath: newPath, imports: map[string]string{}}
	for _, pkg := range old.Packages {
		for _, name := range pkg.Scope().Names() {
			if obj := pkg.Scope().Lookup(name); obj.Exported() {
				g.useObject(obj)
			}
		}
	}
	source = "package uses\n\n"
	for path, name := range g.imports {
		if strings.Contains(g.body.String(), name+".") {
			source += fmt.Sprintf("import %s %q\n", name, path)
		}
	}
	return source + g.body.String(), g.uses
}

func (g *generator) useObject(obj types.Object) {
	name := g.qualifier(obj.Pkg()) + "." + obj.Name()
	params, args := g.typeParams(obj.Type())
	constraint, isConstraint := obj.Type().Underlying().(*types.Interface)
	isConstraint = isConstraint && !constraint.IsMethodSet()
	if isConstraint {
		params = "[Old " + g.typeString(constraint) + "," + strings.TrimPrefix(cmp.Or(params, "]"), "[")
	}
	// Emit a line directive, so that a compiler error shows the name of the affected export instead of a file name.
	fmt.Fprintf(&g.body, "\n//line %s.%s:1\nfunc _%s() {\n", obj.Pkg().Path(), obj.Name(), params)
	switch obj := obj.(type) {
	case *types.TypeName:
		if isConstraint {
			g.useConstraint(name + args)
		} else {
			g.useType(name+args, params, obj.Type())
		}
	case *types.Const:
		g.assign(obj.Type(), name)
	case *types.Func:
		g.assign(funcType(obj.Signature()), name+args)
	default:
		g.assign(types.NewPointer(obj.Type()), "&"+name)
	}
	g.body.WriteString("}\n")
}

// useConstraint emits code that compiles if every type that satisfied the old constraint satisfies the new one. A
// constraint cannot be the type of a variable.
func (g *generator) useConstraint(name string) {
	fmt.Fprintf(&g.body, "type accepts[_ %s] struct{}\nvar _ accepts[Old]\n", name)
	g.uses++
}

// useType emits code that uses a type's underlying type, fields and methods. params is the list of the type's own type
// parameters.
func (g *generator) useType(name, params string, t types.Type) {
	fmt.Fprintf(&g.body, "var x %s\n_ = x\n", name)
	g.uses++
	switch u := t.Underlying().(type) {
	case *types.Struct:
		for field := range u.Fields() {
			if field.Exported() {
				g.assign(types.NewPointer(field.Type()), "&x."+field.Name())
			}
		}
	case *types.Interface: // An old implementation must still satisfy the interface.
		if text := g.typeString(u); !unexported.MatchString(text) {
			fmt.Fprintf(&g.body, "x = *new(%s)\n", text)
		}
	default:
		if text := g.typeString(u); !unexported.MatchString(text) {
			fmt.Fprintf(&g.body, "_ = (*%s)(&x)\n", text)
		}
	}
	if !types.IsInterface(t) {
		t = types.NewPointer(t)
	}
	for method := range types.NewMethodSet(t).Methods() {
		if !method.Obj().Exported() {
			continue
		}
		// A generic method needs a function that declares its type parameters too, so it ends the current one.
		methodParams, args := g.typeParams(method.Obj().Type())
		if methodParams != "" {
			joined := strings.Replace(params+methodParams, ",][", ",", 1)
			fmt.Fprintf(&g.body, "}\nfunc _%s() {\nvar x %s\n", joined, name)
		}
		g.assign(funcType(method.Type().(*types.Signature)), "x."+method.Obj().Name()+args)
	}
}

// The unexported pattern matches a type name that another package cannot refer to.
var unexported = regexp.MustCompile(`\bp\d+\.[a-z]|\binternal\.|untyped |struct\{[a-z_]`)

func (g *generator) assign(t types.Type, expr string) {
	g.uses++
	switch text := g.typeString(t); {
	case strings.HasPrefix(text, "untyped "):
		fmt.Fprintf(&g.body, "const _ = %s\n", expr)
	case unexported.MatchString(text):
		fmt.Fprintf(&g.body, "_ = %s\n", expr)
	default:
		fmt.Fprintf(&g.body, "var _ %s = %s\n", text, expr)
	}
}

// typeParams returns the type parameter list of a generic type or function, and the matching argument list.
func (g *generator) typeParams(t types.Type) (params, args string) {
	generic, ok := t.(interface{ TypeParams() *types.TypeParamList })
	if !ok || generic.TypeParams().Len() == 0 {
		return "", ""
	}
	for p := range generic.TypeParams().TypeParams() {
		constraint := g.typeString(p.Constraint())
		if unexported.MatchString(constraint) {
			constraint = g.typeString(p.Constraint().Underlying())
		}
		params, args = params+p.Obj().Name()+" "+constraint+",", args+p.Obj().Name()+","
	}
	return "[" + params + "]", "[" + args + "]"
}

// funcType returns a signature without type parameters and without parameter names, which export data may mangle.
func funcType(s *types.Signature) *types.Signature {
	unnamed := func(tuple *types.Tuple) *types.Tuple {
		var vars []*types.Var
		for v := range tuple.Variables() {
			vars = append(vars, types.NewParam(0, nil, "", v.Type()))
		}
		return types.NewTuple(vars...)
	}
	return types.NewSignatureType(nil, nil, nil, unnamed(s.Params()), unnamed(s.Results()), s.Variadic())
}

func (g *generator) typeString(t types.Type) string { return types.TypeString(t, g.qualifier) }

func (g *generator) qualifier(pkg *types.Package) string {
	path := pkg.Path()
	if isInternal(path) { // An export may have such a type, but the program cannot import it.
		return "internal"
	}
	if rest, ours := strings.CutPrefix(path, g.oldPath+"/"); ours {
		path = g.newPath + "/" + rest
	}
	if g.imports[path] == "" {
		g.imports[path] = fmt.Sprintf("p%03d", len(g.imports))
	}
	return g.imports[path]
}
