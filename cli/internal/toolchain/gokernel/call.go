package gokernel

import (
	"go/ast"
	"go/types"
	"slices"
)

// A closure is a function that is known at translation: a declared one, or a literal with the frame around it.
type closure struct {
	declared      *types.Func
	typeArguments []types.Type
	literal       *ast.FuncLit
	enclosing     *frame
}

// namedFunction returns the package-level function that an expression names, or nil.
func (t *translator) namedFunction(e ast.Expr) *closure {
	switch e := unindexed(e).(type) {
	case *ast.SelectorExpr:
		if t.info().Selections[e] == nil {
			return t.namedFunction(e.Sel)
		}
	case *ast.Ident:
		if f, ok := t.info().Uses[e].(*types.Func); ok {
			return &closure{declared: f, typeArguments: t.typeArguments(e)}
		}
	}
	return nil
}

// unindexed returns an expression without its parentheses and its last brackets, which may hold type arguments.
func unindexed(e ast.Expr) ast.Expr {
	switch e := ast.Unparen(e).(type) {
	case *ast.IndexExpr:
		return ast.Unparen(e.X)
	case *ast.IndexListExpr:
		return ast.Unparen(e.X)
	default:
		return e
	}
}

// typeArguments returns the explicit or inferred type arguments at a use of a generic function's or method's name.
func (t *translator) typeArguments(name *ast.Ident) []types.Type {
	return t.frame.types.substituteAll(t.info().Instances[name].TypeArgs)
}

// call translates a call expression, which may be a conversion, a built-in function, an intrinsic or a call to inline.
func (t *translator) call(e *ast.CallExpr) []operand {
	if t.info().Types[e.Fun].IsType() {
		return []operand{t.convert(t.evaluate(e.Args[0]), t.typeOf(e))}
	}
	if name := builtinName(t.info(), e); name != "" {
		return t.builtin(name, e)
	}
	t.hoist(append([]ast.Expr{e.Fun}, e.Args...)...)
	f, arguments := t.callee(e.Fun)
	arguments = append(arguments, t.arguments(e)...)
	if results, ok := t.intrinsic(f, arguments); ok {
		return results
	}
	return t.inline(f, arguments, nil)
}

// callee returns the function that a call names, and the receiver of a method.
func (t *translator) callee(e ast.Expr) (f *closure, receiver []operand) {
	selector, _ := unindexed(e).(*ast.SelectorExpr)
	selection := t.info().Selections[selector]
	if selection == nil || selection.Kind() != types.MethodVal {
		f = t.number(e).function
		if f == nil {
			t.refuseFunctionVariable()
		}
		return f, nil
	}
	// The type may have been a type parameter, so the method is looked up again.
	o := t.evaluate(selector.X)
	object, path, _ := types.LookupFieldOrMethod(o.typ, true, selection.Obj().Pkg(), selector.Sel.Name)
	method := object.(*types.Func)
	o = t.follow(o, path[:len(path)-1])
	t.countLeaves(o.typ) // This refuses an interface.
	if !is[*types.Pointer](method.Signature().Recv().Type()) {
		o = t.pointee(o)
	} else if !is[*types.Pointer](o.typ) {
		o = t.pointerTo(o)
	}
	ofReceiver := slices.Collect(receiverType(method).TypeArgs().Types())
	return &closure{declared: method, typeArguments: append(ofReceiver, t.typeArguments(selector.Sel)...)}, []operand{o}
}

// values evaluates a list of expressions, or one with several values.
func (t *translator) values(list []ast.Expr) (all []operand) {
	for _, e := range list {
		all = append(all, t.evaluateAll(e)...)
	}
	return all
}

// arguments evaluates the arguments of a call, and gathers the variadic ones in a slice.
func (t *translator) arguments(e *ast.CallExpr) []operand {
	all := t.values(e.Args)
	signature := t.typeOf(e.Fun).Underlying().(*types.Signature)
	if !signature.Variadic() || e.Ellipsis.IsValid() {
		return all
	}
	last := signature.Params().Len() - 1
	typ := t.frame.types.substitute(signature.Params().At(last).Type()).(*types.Slice)
	if is[*types.Interface](typ.Elem()) {
		t.refuse("a kernel cannot call %s, because it has no interfaces and no output; to print, run it with go test",
			types.ExprString(e.Fun))
	}
	if len(all) == last {
		return append(all, t.zero(typ))
	}
	array := t.declare(t.placeAt(e.Rparen), shared, t.zero(types.NewArray(typ.Elem(), int64(len(all)-last))), fixed)
	for i, value := range all[last:] {
		t.assign(t.element(array, word(uint32(i))), t.as(value, typ.Elem()))
	}
	return append(all[:last], t.spanOf(array).as(typ))
}

func (t *translator) callPrelude(name string, arguments ...operand) operand {
	pkg := t.source(preludePath)
	f := pkg.info.Defs[pkg.functions[name].Name].(*types.Func)
	return t.inline(&closure{declared: f}, arguments, nil)[0]
}

// parametersOf returns the receiver, if there is one, and the parameters.
func parametersOf(signature *types.Signature) (all []*types.Var) {
	if signature.Recv() != nil {
		all = append(all, signature.Recv())
	}
	return slices.AppendSeq(all, signature.Params().Variables())
}

// frameOf returns a new frame for a function, and the function's signature as its own package sees it.
func (t *translator) frameOf(f *closure) (*frame, *types.Signature) {
	if f.literal != nil {
		callee := t.newFrame(f.enclosing.pkg, f.literal.Body)
		callee.enclosing, callee.types = f.enclosing, f.enclosing.types
		return callee, callee.pkg.info.TypeOf(f.literal).(*types.Signature)
	}
	pkg := t.source(f.declared.Pkg().Path())
	decl := pkg.functions[functionName(f.declared)]
	if decl == nil || decl.Body == nil {
		t.refuse("a kernel cannot call %s.%s, which is not written in Go; call it in the module, and pass the result",
			f.declared.Pkg().Name(), functionName(f.declared))
	}
	t.inlined[decl] = true
	callee, signature := t.newFrame(pkg, decl.Body), pkg.info.Defs[decl.Name].(*types.Func).Signature()
	callee.function = f.declared
	parameters := slices.AppendSeq(slices.Collect(signature.RecvTypeParams().TypeParams()),
		signature.TypeParams().TypeParams())
	for i, parameter := range parameters {
		callee.types[parameter] = f.typeArguments[i]
	}
	return callee, signature
}

// inline emits the body of a function at its call, and returns its results. If places is not nil, a result that lives
// in memory is stored directly in the corresponding place.
func (t *translator) inline(f *closure, arguments, places []operand) []operand {
	callee, signature := t.frameOf(f)
	for caller := t.frame; caller != nil; caller = caller.caller {
		if caller.body == callee.body {
			t.refuse("a kernel cannot use recursion; use a loop, with an array as its stack")
		}
	}
	t.frame = callee
	defer func() { t.frame = callee.caller }()
	body := callee.body.(*ast.BlockStmt)
	last := t.onlyReturn(body, signature)
	if last == nil {
		t.declareResults(signature, places)
	}
	// The callee cannot change a private variable of its caller, so a parameter needs no copy of it.
	callerDepth, most := t.depth, private
	if t.hints.sharesScope[callee.calls] {
		// The parameters outlast the call, and the callee's statements must not free the caller's temporaries.
		most, t.declared = fixed, t.top
	} else {
		defer t.openScope()()
		callee.depth = t.depth
	}
	start := t.top
	for i, v := range parametersOf(signature) {
		value := t.as(arguments[i], callee.types.substitute(v.Type()))
		at := place{calls: callee.calls, pos: v.Pos(), index: i}
		callee.variables[v] = t.declare(at, callee.pkg.usage.locals[v], value, most)
	}
	if last == nil {
		callee.exit = t.open(opBlock)
		t.statements(body.List)
		t.end()
		return t.finishResults()
	}
	t.statements(body.List[:len(body.List)-1])
	defer t.at(last.Pos())()
	t.hoist(last.Results...)
	results := t.values(last.Results)
	for i, result := range results {
		result = t.as(result, callee.types.substitute(signature.Results().At(i).Type()))
		results[i] = operand{typ: result.typ, terms: t.read(result)}
		if t.top > start { // The terms may read memory that is about to be reused.
			results[i] = t.snapshot(results[i], shared)
		}
		for _, x := range results[i].terms {
			t.requireLifetime(x, callerDepth)
		}
	}
	return results
}

// shareScope handles a pointer that would outlive the scope at the given depth. If that scope belongs to an inlined
// call, as when a constructor returns &T{}, shareScope restarts the translation with a hint. The call's variables then
// belong to the caller's block, as if the body stood there, and may live as long as that block.
func (t *translator) shareScope(depth int) {
	var call *frame
	for f := t.frame; f.caller != nil; f = f.caller {
		if _, isInitializer := f.body.(ast.Expr); isInitializer {
			return // An initializer runs at each use, so its variables would forget their changes.
		}
		if f.depth == depth && f.caller.body != nil { // The kernel itself has no block around it.
			call = f
		}
	}
	if call != nil {
		t.hints.sharesScope[call.calls] = true
		clear(t.hints.regions) // Their depths no longer hold.
		t.restart()
	}
}

// onlyReturn returns a function's return statement if it is the only one and comes last, and the results are unnamed
// and not large. Inlining such a function needs no result variables. Otherwise onlyReturn returns nil.
func (t *translator) onlyReturn(body *ast.BlockStmt, signature *types.Signature) *ast.ReturnStmt {
	for v := range signature.Results().Variables() {
		if v.Name() != "" || t.isLarge(t.frame.types.substitute(v.Type())) {
			return nil
		}
	}
	var returns []*ast.ReturnStmt
	ast.Inspect(body, func(n ast.Node) bool {
		if statement, ok := n.(*ast.ReturnStmt); ok {
			returns = append(returns, statement)
		}
		_, isLiteral := n.(*ast.FuncLit)
		return !isLiteral
	})
	if len(returns) != 1 || body.List[len(body.List)-1] != returns[0] {
		return nil
	}
	return returns[0]
}

// declareResults creates the result variables of the call that is being inlined. It runs in the caller's scope, because
// the results outlive the callee's scope.
func (t *translator) declareResults(signature *types.Signature, places []operand) {
	f := t.frame
	for i := range signature.Results().Len() {
		v := signature.Results().At(i)
		typ, at := f.types.substitute(v.Type()), place{calls: f.calls, pos: v.Pos(), index: i}
		changes := max(f.pkg.usage.locals[v], private)
		var result operand
		if t.isLarge(typ) || t.hints.inMemory[at] {
			if places != nil {
				result = places[i]
			} else {
				result = t.allocate(typ)
			}
			if v.Name() != "" {
				t.zeroInMemory(result)
			}
			result = operand{typ: typ, address: result.address.plus(0)}
			result.address.region.depth, result.address.mutability = t.depth+1, changes
		} else {
			result = t.newVariable(at, typ, changes)
			result.owner.depth++
			if v.Name() != "" {
				t.assign(result, t.zero(typ))
			}
		}
		f.variables[v] = result
		f.results = append(f.results, result)
	}
}

// finishResults turns the variables of the results into values.
func (t *translator) finishResults() (results []operand) {
	for _, result := range t.frame.results {
		value := operand{typ: result.typ}
		if result.address != nil {
			value.address, value.isTemporary = result.address.plus(0), true
			value.address.mutability = fixed
		} else {
			value.terms = t.read(result)
			for i := range value.terms {
				value.terms[i].mutability = fixed
			}
		}
		results = append(results, value)
	}
	return results
}
