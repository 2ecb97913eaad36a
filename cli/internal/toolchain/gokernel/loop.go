package gokernel

import (
	"go/ast"
	goconstant "go/constant"
	"go/token"
	"go/types"
	"math"
)

// A short loop over the elements of arrays is unrolled, so that their indices are constants and they need no memory.
const (
	maxUnrolledIterations   = 16
	maxUnrolledInstructions = 4000
)

// loop emits a loop whose iterations start with a test, which jumps to the exit, and end with a step.
func (t *translator) loop(name string, test func(exit label), body, step func()) {
	exit := t.open(opBlock)
	start := t.open(opLoop)
	t.loops++
	test(exit)
	t.iteration(name, exit, body)
	step()
	t.jump(start)
	t.loops--
	t.end()
	t.end()
}

func (t *translator) iteration(name string, exit label, body func()) {
	defer t.openScope()()
	defer t.enter(branchTarget{name, exit, t.open(opBlock)})()
	body()
	t.end()
}

// forStatement emits a three-clause for loop. A simple counting loop is translated like a range clause.
func (t *translator) forStatement(name string, s *ast.ForStmt) {
	defer t.openScope()()
	if key, first, end := t.counterOf(s); key != nil {
		q := t.integersBelow(end)
		q.first = first
		// The step was the only assignment, so each iteration's key never changes.
		t.frame.counters[t.info().Defs[key]] = true
		t.count(name, s.For, q, key, nil, s.Body)
		return
	}
	t.statement(s.Init)
	// In Go, each iteration has its own copy of these variables, but here they share storage. None of them may
	// therefore hold a pointer to one of them.
	for _, v := range t.definedBy(s.Init) {
		if owner := t.frame.variables[v].owner; owner != nil {
			owner.reach--
		}
	}
	// The test and the step reuse their memory in each iteration, so what they allocate has a scope of its own.
	test := func(exit label) {
		defer t.openScope()()
		if s.Cond != nil {
			t.branch(s.Cond, false, exit)
		}
	}
	step := func() {
		defer t.openScope()()
		t.statement(s.Post)
	}
	t.loop(name, test, func() { t.statements(s.Body.List) }, step)
}

// counterOf recognises "for key := first; key < end; key++" if that behaves like a range clause.
func (t *translator) counterOf(s *ast.ForStmt) (key *ast.Ident, first uint64, end ast.Expr) {
	start, _ := s.Init.(*ast.AssignStmt)
	test, _ := s.Cond.(*ast.BinaryExpr)
	step, _ := s.Post.(*ast.IncDecStmt)
	if len(t.definedBy(s.Init)) != 1 || test == nil || test.Op != token.LSS || step == nil || step.Tok != token.INC {
		return nil, 0, nil
	}
	key = start.Lhs[0].(*ast.Ident)
	v, usage := t.info().Defs[key], t.frame.pkg.usage
	isCounter := func(e ast.Expr) bool {
		name, ok := e.(*ast.Ident)
		return ok && t.info().Uses[name] == v
	}
	value := t.info().Types[start.Rhs[0]].Value
	if !isCounter(test.X) || !isCounter(step.X) || usage.locals[v] != private || usage.stores[v] != 1 ||
		value == nil || !has(kindOf(t.typeOf(key)), types.IsInteger) || !t.isInvariant(test.Y) {
		return nil, 0, nil
	}
	first, isUnsigned := goconstant.Uint64Val(goconstant.ToInt(value))
	if !isUnsigned || first >= math.MaxInt32 {
		return nil, 0, nil
	}
	return key, first, test.Y
}

// isInvariant reports whether an expression is a constant, a local variable that never changes, or the length of one.
func (t *translator) isInvariant(e ast.Expr) bool {
	if t.info().Types[e].Value != nil {
		return true
	}
	if call, ok := e.(*ast.CallExpr); ok && builtinName(t.info(), call) == "len" {
		e = call.Args[0]
	}
	name, _ := e.(*ast.Ident)
	v, ok := t.info().Uses[name].(*types.Var)
	return ok && !isGlobal(v) && t.frame.pkg.usage.locals[v] == fixed
}

// A sequence is what a range clause iterates over.
type sequence struct {
	first   uint64
	length  term
	kind    types.BasicKind // of the counter
	key     types.Type
	element func(index term) operand // nil if the loop does not use the elements

	isSmallArray bool // and the loop uses its elements
}

// sequenceOf evaluates the operand of a range clause, and refuses anything but an array, a slice or an integer.
func (t *translator) sequenceOf(s *ast.RangeStmt) sequence {
	typ := t.typeOf(s.X)
	q := sequence{kind: types.Int32, key: types.Typ[types.Int]}
	usesElements := s.Value != nil && types.ExprString(s.Value) != "_"
	t.hoist(s.X)
	switch array := arrayOf(typ); {
	case array != nil:
		q.length = word(uint32(array.Len()))
		if usesElements {
			elements := t.declare(t.placeAt(s.Range), fixed, t.evaluate(s.X), fixed)
			q.element = func(i term) operand { return t.element(t.pointee(elements), i) }
			q.isSmallArray = !t.isLarge(array)
		}
		clear(t.frame.hoisted) // If the elements are unused, Go evaluates only the calls in the operand.
	case is[*types.Slice](typ):
		elements := t.spanOf(t.snapshot(t.evaluate(s.X), fixed))
		q.length = wrap(t.read(lengthAsInt(elements.length))[0]) // This gives it its limit.
		if usesElements {
			q.element = elements.at
		}
	case has(kindOf(typ), types.IsInteger):
		return t.integersBelow(s.X)
	case isString(typ):
		t.refuse("a kernel does not decode UTF-8; index the bytes with: for i := range len(s)")
	default:
		t.countLeaves(typ) // This refuses a map or a channel.
		t.refuse("a kernel cannot range over a function; range over a slice, an array or an integer")
	}
	return q
}

// integersBelow returns the sequence of a loop "for range end". It counts in 32 bits if those are known to suffice, and
// copies the end, because Go evaluates that only once.
func (t *translator) integersBelow(end ast.Expr) sequence {
	q := sequence{length: t.number(end), kind: kindOf(t.typeOf(end)), key: t.typeOf(end)}
	if q.length.isBelow(math.MaxInt32) {
		q.length, q.kind = wrap(q.length), types.Int32
	}
	q.length = t.pin(q.length, fixed)
	return q
}

func (t *translator) rangeStatement(name string, s *ast.RangeStmt) {
	defer t.openScope()()
	t.count(name, s.For, t.sequenceOf(s), s.Key, s.Value, s.Body)
}

// count emits a loop over a sequence. The key and the value may be nil.
func (t *translator) count(name string, pos token.Pos, q sequence, key, value ast.Expr, block *ast.BlockStmt) {
	body := func(counter term) {
		values := []operand{scalar(q.key, resize(counter, valueTypeOf(kindOf(q.key)))), {}}
		if q.element != nil {
			values[1] = q.element(counter)
		}
		t.hoist(key, value)
		t.bind([]ast.Expr{key, value}, values)
		t.statements(block.List)
	}
	n, isConstant := q.length.bits()
	mayUnroll := isConstant && n > q.first && n-q.first <= maxUnrolledIterations && !t.hints.neverUnrolls
	if mayUnroll && !t.hints.staysLoop[t.placeAt(pos)] && (q.isSmallArray || t.indexesSmallArray(key, block)) {
		start, exit := len(t.code), t.open(opBlock)
		for i := q.first; i < n; i++ {
			t.iteration(name, exit, func() { body(constant(q.length.kind, i)) })
			if len(t.code)-start > maxUnrolledInstructions {
				t.hints.staysLoop[t.placeAt(pos)] = true
				t.restart()
			}
		}
		t.end()
		return
	}
	// The counter changes only between iterations, so it is fixed for the body's variables.
	counter := t.newLocal(q.length.kind)
	t.set(counter, constant(counter.kind, q.first))
	test := func(exit label) { t.jumpIf(apply(bySign(q.kind, greaterOrEqual, atLeastU), counter, q.length), exit) }
	step := func() { t.set(counter, apply(add, counter, constant(counter.kind, 1))) }
	bounded := counter
	bounded.least, bounded.limit, bounded.below = q.first, max(q.length.limit, 1)-1, q.length.local()
	t.loop(name, test, func() { body(bounded) }, step)
}

// indexesSmallArray reports whether a loop's key occurs in the index of an array that could stay out of memory.
func (t *translator) indexesSmallArray(key ast.Expr, block *ast.BlockStmt) (found bool) {
	counter, _ := key.(*ast.Ident)
	for n := range ast.Preorder(block) {
		e, ok := n.(*ast.IndexExpr)
		if !ok || counter == nil {
			continue
		}
		if array := arrayOf(t.typeOf(e.X)); array != nil && !t.isLarge(array) {
			for part := range ast.Preorder(e.Index) {
				name, isName := part.(*ast.Ident)
				found = found || isName && name.Name == counter.Name
			}
		}
	}
	return found
}
