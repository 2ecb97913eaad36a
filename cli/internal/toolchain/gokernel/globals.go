package gokernel

import (
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"slices"
)

// An escapeSite is a place that obtains a pointer into a package-level variable which the kernel reads.
type escapeSite struct {
	change
	pkg    *source
	name   string
	readAt token.Pos
}

// global returns the value of a package-level variable. A kernel cannot see the module's memory, so the variable must
// never change, and the kernel gets the value of its initializer.
func (t *translator) global(v *types.Var) operand {
	name := globalName{v.Pkg().Path(), v.Name()}
	if o, ok := t.globals[name]; ok {
		return o
	}
	if t.countLeaves(v.Type()) == 0 {
		return t.zero(v.Type())
	}
	isExposed := t.findChanges(v, name)
	pkg := t.source(name.path)
	initializer := pkg.values[name.name]
	if initializer == nil {
		t.refuse("the variable %s has no initializer of its own, and a kernel cannot see the module's memory; pass it "+
			"as an argument", name.name)
	}
	outer := t.frame
	t.frame = t.newFrame(pkg, initializer)
	defer func() { t.frame = outer }()
	// A small value is computed at each use, which lets the device fold its constants.
	if !isExposed && !t.isLarge(v.Type()) && (isPlain(v.Type()) || is[*types.Signature](v.Type())) {
		t.hoist(initializer)
		return t.snapshot(t.evaluateAs(initializer, v.Type()), fixed)
	}
	o, ok := t.staticValue(initializer, v.Type())
	if !ok {
		t.refuse("the variable %s is not a literal of constants, and a kernel cannot see the module's memory; pass it as "+
			"an argument", name.name)
	}
	t.globals[name] = o
	return o
}

// findChanges refuses a package-level variable that any code in the program assigns to. It reports whether some code
// takes a pointer into the variable, and records those places for checkExposures.
func (t *translator) findChanges(v *types.Var, name globalName) (isExposed bool) {
	for _, listed := range t.packages {
		mayRefer := v.Exported() && slices.Contains(listed.Imports, name.path)
		if listed.ImportPath != name.path && !mayRefer {
			continue
		}
		pkg := t.source(listed.ImportPath)
		for _, c := range pkg.usage.changes[name] {
			if c.isAssignment && t.line(c.pos) == t.line(t.pos) {
				t.refuse("a kernel cannot change the package-level variable %s; return the value, or use array.Sums",
					name.name)
			}
			if c.isAssignment {
				t.refuse("%s changes the variable %s, and a kernel cannot see the module's memory; pass it as an argument",
					t.line(c.pos), name.name)
			}
			t.exposed = append(t.exposed, escapeSite{c, pkg, name.name, t.pos})
			isExposed = true
		}
	}
	return isExposed
}

// checkExposures returns an error for each package-level variable that a kernel reads, and that might change through a
// pointer. Such a pointer is accepted in a function that was inlined into a kernel and cannot pass it on, because the
// translation has checked that the function does not write through it. Any other pointer needs a proof of the same.
func (p *program) checkExposures() (err error) {
	reported := map[string]bool{}
	for _, e := range p.exposed {
		isChecked := p.inlined[e.function] && !canPassOn(e.pkg, e.function)
		if !reported[e.name] && !isChecked && !p.onlyReads(e) {
			reported[e.name] = true
			err = errors.Join(err, fmt.Errorf("%s: the variable %s might change through the pointer or slice that %s "+
				"takes, and a kernel cannot see the module's memory; pass it as an argument",
				p.line(e.readAt), e.name, p.line(e.pos)))
		}
	}
	return err
}

// canPassOn reports whether a function can give a pointer to its caller.
func canPassOn(pkg *source, decl *ast.FuncDecl) bool {
	signature := pkg.info.Defs[decl.Name].(*types.Func).Signature()
	canReceive := func(typ types.Type) bool {
		switch u := typ.Underlying().(type) {
		case *types.Pointer:
			return hasReferences(u.Elem())
		case *types.Slice:
			return hasReferences(u.Elem())
		}
		return kindOf(typ) == types.Invalid
	}
	for v := range signature.Results().Variables() {
		if hasReferences(v.Type()) {
			return true
		}
	}
	return slices.ContainsFunc(parametersOf(signature), func(v *types.Var) bool { return contains(v.Type(), canReceive) })
}
