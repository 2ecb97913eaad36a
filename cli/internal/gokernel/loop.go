package gokernel

import (
	"go/ast"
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

func (t *translator) forStatement(name string, s *ast.ForStmt) {
	defer t.openScope()()
	t.statement(s.Init)
	// Each iteration has its own copy of these variables, so none may carry a pointer to another into the next.
	for _, v := range t.definedBy(s.Init) {
		if owner := t.frame.variables[v].owner; owner != nil {
			owner.reach--
		}
	}
	test := func(exit label) {
		if s.Cond != nil {
			t.branch(s.Cond, false, exit)
		}
	}
	t.loop(name, test, func() { t.statements(s.Body.List) }, func() { t.statement(s.Post) })
}

// A sequence is what a range clause iterates over.
type sequence struct {
	length  term
	kind    types.BasicKind // of the counter
	key     types.Type
	element func(index term) operand // nil if the loop does not use the elements
}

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
		}
	case is[*types.Slice](typ):
		elements := t.spanOf(t.snapshot(t.evaluate(s.X), fixed))
		q.length = elements.length
		if usesElements {
			q.element = elements.at
		}
	case has(kindOf(typ), types.IsInteger):
		q.length, q.kind, q.key = t.number(s.X), kindOf(typ), typ
		if q.length.isBelow(math.MaxInt32) {
			q.length, q.kind = wrap(q.length), types.Int32
		}
		q.length = t.pin(q.length, fixed)
	case isString(typ):
		t.refuse("a kernel does not decode UTF-8; index the bytes with: for i := range len(s)")
	default:
		t.countLeaves(typ) // This refuses a map or a channel.
		t.refuse("a kernel cannot range over a function; range over a slice, an array or an integer")
	}
	return q
}

func (t *translator) rangeStatement(name string, s *ast.RangeStmt) {
	defer t.openScope()()
	q := t.sequenceOf(s)
	body := func(counter term) {
		values := []operand{scalar(q.key, resize(counter, valueTypeOf(kindOf(q.key)))), {}}
		if q.element != nil {
			values[1] = q.element(counter)
		}
		t.hoist(s.Key, s.Value)
		t.bind([]ast.Expr{s.Key, s.Value}, values)
		t.statements(s.Body.List)
	}
	if n, isConstant := q.length.bits(); isConstant && n <= maxUnrolledIterations && t.gainsFromUnrolling(s, q) {
		start, exit := len(t.code), t.open(opBlock)
		for i := range n {
			t.iteration(name, exit, func() { body(constant(q.length.kind, i)) })
			if len(t.code)-start > maxUnrolledInstructions {
				t.hints.staysLoop[t.placeAt(s.Pos())] = true
				t.restart()
			}
		}
		t.end()
		return
	}
	// The counter changes only between iterations, so it is fixed for the body's variables.
	counter := t.newLocal(q.length.kind)
	t.set(counter, constant(counter.kind, 0))
	test := func(exit label) { t.jumpIf(apply(bySign(q.kind, greaterOrEqual, atLeastU), counter, q.length), exit) }
	step := func() { t.set(counter, apply(add, counter, constant(counter.kind, 1))) }
	bounded := counter
	bounded.limit, bounded.below = max(q.length.limit, 1)-1, q.length.local()
	t.loop(name, test, func() { body(bounded) }, step)
}

// gainsFromUnrolling reports whether a loop reads the elements of a small array, or indexes one with its key.
func (t *translator) gainsFromUnrolling(s *ast.RangeStmt, q sequence) (gains bool) {
	if t.hints.neverUnrolls || t.hints.staysLoop[t.placeAt(s.Pos())] {
		return false
	}
	isSmallArray := func(e ast.Expr) bool {
		array := arrayOf(t.typeOf(e))
		return array != nil && !t.isLarge(array)
	}
	if q.element != nil && isSmallArray(s.X) {
		return true
	}
	key, _ := s.Key.(*ast.Ident)
	for n := range ast.Preorder(s.Body) {
		if e, ok := n.(*ast.IndexExpr); ok && key != nil && isSmallArray(e.X) {
			for part := range ast.Preorder(e.Index) {
				name, isName := part.(*ast.Ident)
				gains = gains || isName && name.Name == key.Name
			}
		}
	}
	return gains
}
