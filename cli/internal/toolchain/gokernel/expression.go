package gokernel

import (
	"go/ast"
	goconstant "go/constant"
	"go/token"
	"go/types"
)

// hoist emits the calls within some expressions, in source order, and keeps their results for evaluate. The rest of the
// expressions then has no side effects, so no call can invalidate a term that has not been emitted yet. This matches
// the Go compiler, which also reads an expression's variables after its calls.
func (t *translator) hoist(expressions ...ast.Expr) {
	var calls []ast.Expr
	visit := func(n ast.Node) bool {
		e, isExpression := n.(ast.Expr)
		if _, isLiteral := n.(*ast.FuncLit); !isExpression || isLiteral || t.info().Types[e].Value != nil {
			return false
		}
		if t.mayHaveEffects(e) {
			calls = append(calls, e)
			return false
		}
		return true
	}
	for _, e := range expressions {
		if e != nil {
			ast.Inspect(e, visit)
		}
	}
	for i, call := range calls {
		results := t.evaluateAll(call)
		if i < len(calls)-1 {
			for j, result := range results {
				results[j] = t.snapshot(result, private)
			}
		}
		t.frame.hoisted[call] = results
	}
}

// mayHaveEffects reports whether e must be hoisted: it is a call that may have side effects, or a && or ||.
func (t *translator) mayHaveEffects(e ast.Expr) bool {
	call, ok := e.(*ast.CallExpr)
	if !ok {
		return isLogical(e)
	}
	if t.info().Types[call.Fun].IsType() {
		// A conversion stays with its call, so that float32(math.Sqrt(…)) can become one instruction.
		return t.mayHaveEffects(call.Args[0])
	}
	switch builtinName(t.info(), call) {
	case "len", "cap", "real", "imag", "complex":
		return false
	}
	return true
}

func isLogical(e ast.Expr) bool {
	binary, ok := e.(*ast.BinaryExpr)
	return ok && (binary.Op == token.LAND || binary.Op == token.LOR)
}

// evaluateAll emits the checks of an expression and returns all of its values, of which a call may have any number.
func (t *translator) evaluateAll(e ast.Expr) []operand {
	e = ast.Unparen(e)
	if results, ok := t.frame.hoisted[e]; ok {
		delete(t.frame.hoisted, e)
		return results
	}
	if value := t.info().Types[e].Value; value != nil {
		return []operand{t.constantOf(t.typeOf(e), value)}
	}
	defer t.at(operatorPos(e))()
	if call, ok := e.(*ast.CallExpr); ok {
		return t.call(call)
	}
	return []operand{t.evaluateOperator(e)}
}

// operatorPos returns the position that stands for an expression of several lines.
func operatorPos(e ast.Expr) token.Pos {
	switch e := e.(type) {
	case *ast.CallExpr:
		return e.Lparen
	case *ast.BinaryExpr:
		return e.OpPos
	case *ast.IndexExpr:
		return e.Lbrack
	}
	return e.Pos()
}

// evaluate emits the checks of an expression whose calls have been hoisted, and returns its value or its variable.
func (t *translator) evaluate(e ast.Expr) operand { return t.evaluateAll(e)[0] }

// evaluateAs evaluates an expression and converts its value as an assignment to the given type would.
func (t *translator) evaluateAs(e ast.Expr, typ types.Type) operand { return t.as(t.evaluate(e), typ) }

func (t *translator) as(o operand, typ types.Type) operand {
	t.countLeaves(typ) // This refuses an interface.
	if kindOf(o.typ) == types.UntypedNil {
		return t.zero(typ)
	}
	o.typ = typ
	return o
}

// number evaluates an expression that has one leaf.
func (t *translator) number(e ast.Expr) term { return t.read(t.evaluate(e))[0] }

// evaluateOperator translates an expression that is not a constant or a call, according to its kind of syntax node.
func (t *translator) evaluateOperator(e ast.Expr) operand {
	if f := t.namedFunction(e); f != nil {
		return scalar(t.typeOf(e), term{function: f})
	}
	switch e := e.(type) {
	case *ast.Ident:
		return t.lookUp(e)
	case *ast.SelectorExpr:
		return t.selector(e)
	case *ast.IndexExpr:
		return t.index(t.evaluate(e.X), t.evaluate(e.Index))
	case *ast.SliceExpr:
		return t.slice(e)
	case *ast.StarExpr:
		return t.dereference(t.evaluate(e.X))
	case *ast.CompositeLit:
		return t.literal(e)
	case *ast.FuncLit:
		return scalar(t.typeOf(e), term{function: &closure{literal: e, enclosing: t.frame}, region: region{depth: t.depth}})
	case *ast.UnaryExpr:
		return t.unary(e)
	case *ast.BinaryExpr:
		if isLogical(e) {
			return t.logical(e)
		}
		return t.as(t.binary(e.Op, t.evaluate(e.X), t.evaluate(e.Y)), t.typeOf(e))
	}
	t.refuse("a kernel has no interfaces or type assertions; use a concrete type or a type parameter")
	return operand{}
}

// constantOf returns the operand for a Go constant of the given type.
func (t *translator) constantOf(typ types.Type, value goconstant.Value) operand {
	float := func(kind types.BasicKind, value goconstant.Value) term {
		x, _ := goconstant.Float64Val(value)
		if kind == types.Float32 {
			single, _ := goconstant.Float32Val(value)
			x = float64(single)
		}
		return floatConstant(valueTypeOf(kind), x+0) // A constant is never negative zero.
	}
	switch kind := kindOf(typ); {
	case kind == types.Bool && goconstant.BoolVal(value):
		return scalar(typ, word(1))
	case kind == types.Bool:
		return scalar(typ, word(0))
	case kind == types.String:
		text := goconstant.StringVal(value)
		return operand{typ: typ, terms: []term{t.intern([]byte(text)).pointer(), word(uint32(len(text)))}}
	case has(kind, types.IsComplex):
		parts := []term{float(partOf(kind), goconstant.Real(value)), float(partOf(kind), goconstant.Imag(value))}
		return operand{typ: typ, terms: parts}
	case has(kind, types.IsFloat):
		return scalar(typ, float(kind, goconstant.ToFloat(value)))
	}
	bits, isUnsigned := goconstant.Uint64Val(goconstant.ToInt(value))
	if !isUnsigned {
		signed, _ := goconstant.Int64Val(goconstant.ToInt(value))
		bits = uint64(signed)
	}
	return scalar(typ, constant(valueTypeOf(kindOf(typ)), bits))
}

// lookUp returns the variable that a name refers to, from the innermost frame that has it or else from the globals. A
// name that is no variable is taken to be nil.
func (t *translator) lookUp(name *ast.Ident) operand {
	v, ok := t.info().Uses[name].(*types.Var)
	if !ok {
		return operand{typ: types.Typ[types.UntypedNil]}
	}
	for f := t.frame; f != nil; f = f.enclosing {
		if o, ok := f.variables[v]; ok {
			return o
		}
	}
	return t.global(v)
}

func (t *translator) selector(e *ast.SelectorExpr) operand {
	selection := t.info().Selections[e]
	if selection == nil {
		return t.lookUp(e.Sel)
	}
	if selection.Kind() != types.FieldVal {
		t.refuse("a kernel cannot use a method as a value; call it in a function literal")
	}
	return t.follow(t.evaluate(e.X), selection.Index())
}

// follow selects a path of nested struct fields, and dereferences the pointers on the way.
func (t *translator) follow(o operand, path []int) operand {
	for _, index := range path {
		o = t.field(t.pointee(o), index)
	}
	return o
}

// pointee dereferences a pointer, and returns anything else as it is.
func (t *translator) pointee(o operand) operand {
	if is[*types.Pointer](o.typ) {
		return t.dereference(o)
	}
	return o
}

// unary translates the operators &, !, ^, - and +.
func (t *translator) unary(e *ast.UnaryExpr) operand {
	x := t.evaluate(e.X)
	if e.Op == token.AND {
		if _, ok := ast.Unparen(e.X).(*ast.CompositeLit); ok {
			return t.pointerToNew(e.Pos(), x)
		}
		return t.pointerTo(x)
	}
	terms := t.read(x)
	for i, value := range terms {
		switch {
		case e.Op == token.NOT:
			terms[i] = not(value)
		case e.Op == token.XOR:
			terms[i] = normalize(kindOf(x.typ), apply(xor, value, constant(value.kind, 1<<64-1)))
		case e.Op == token.SUB && value.kind >= f32:
			terms[i] = apply(negate, value)
		case e.Op == token.SUB:
			terms[i] = normalize(kindOf(x.typ), apply(subtract, constant(value.kind, 0), value))
		}
	}
	return operand{typ: x.typ, terms: terms}
}

// pointerToNew returns a pointer to a variable without a name, which lasts until the end of the scope.
func (t *translator) pointerToNew(pos token.Pos, value operand) operand {
	return t.pointerTo(t.declare(t.placeAt(pos), shared, value, fixed))
}

// logical returns the value of && or ||.
func (t *translator) logical(e *ast.BinaryExpr) operand {
	result := t.newLocal(i32)
	t.set(result, t.condition(e.X))
	undecided := result
	if e.Op == token.LOR {
		undecided = not(result)
	}
	t.ifElse(undecided, func() { t.set(result, t.condition(e.Y)) }, nil)
	return scalar(t.typeOf(e), result)
}

// condition hoists and evaluates a boolean.
func (t *translator) condition(e ast.Expr) term {
	t.hoist(e)
	return t.number(e)
}

// branch jumps if a condition has the given value.
func (t *translator) branch(e ast.Expr, when bool, to label) {
	e = ast.Unparen(e)
	if unary, ok := e.(*ast.UnaryExpr); ok && unary.Op == token.NOT {
		t.branch(unary.X, !when, to)
		return
	}
	binary, _ := e.(*ast.BinaryExpr)
	switch {
	case !isLogical(e) && when:
		t.jumpIf(t.condition(e), to)
	case !isLogical(e):
		t.jumpIf(not(t.condition(e)), to)
	case when == (binary.Op == token.LOR):
		t.branch(binary.X, when, to)
		t.branch(binary.Y, when, to)
	default:
		decided := t.open(opBlock)
		t.branch(binary.X, !when, decided)
		t.branch(binary.Y, when, to)
		t.end()
	}
}
