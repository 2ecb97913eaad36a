package gokernel

import (
	"go/ast"
	goconstant "go/constant"
	"go/token"
	"go/types"
	"slices"
)

// A branchTarget is a loop or a switch that is open.
type branchTarget struct {
	name       string
	exit, next label // A switch has no next iteration.
}

func (t *translator) block(list []ast.Stmt) {
	defer t.openScope()()
	t.statements(list)
}

// statements emits a list. Each label in it ends a block that starts with the list, so a goto can jump forward.
func (t *translator) statements(list []ast.Stmt) {
	for _, s := range slices.Backward(list) {
		if labeled, ok := s.(*ast.LabeledStmt); ok {
			t.frame.gotos[labeled.Label.Name] = t.open(opBlock)
		}
	}
	for _, s := range list {
		name := ""
		if labeled, ok := s.(*ast.LabeledStmt); ok {
			name, s = labeled.Label.Name, labeled.Stmt
			delete(t.frame.gotos, name)
			t.end()
		}
		t.namedStatement(name, s)
	}
}

// statement emits s, which may be nil.
func (t *translator) statement(s ast.Stmt) {
	if s != nil {
		t.namedStatement("", s)
	}
}

// namedStatement emits a statement whose label is name, which may be empty, and then frees the statement's temporaries.
func (t *translator) namedStatement(name string, s ast.Stmt) {
	defer t.at(s.Pos())()
	switch s := s.(type) {
	case *ast.EmptyStmt:
	case *ast.BlockStmt:
		t.block(s.List)
	case *ast.ExprStmt:
		t.evaluateAll(s.X)
	case *ast.DeclStmt:
		t.declaration(s.Decl.(*ast.GenDecl))
	case *ast.AssignStmt:
		t.assignment(s)
	case *ast.IncDecStmt:
		t.hoist(s.X)
		op := map[token.Token]token.Token{token.INC: token.ADD, token.DEC: token.SUB}[s.Tok]
		t.update(t.evaluate(s.X), op, t.constantOf(t.typeOf(s.X), goconstant.MakeInt64(1)))
	case *ast.IfStmt:
		t.ifStatement(s)
	case *ast.SwitchStmt:
		t.switchStatement(name, s)
	case *ast.ForStmt:
		t.forStatement(name, s)
	case *ast.RangeStmt:
		t.rangeStatement(name, s)
	case *ast.BranchStmt:
		t.branchStatement(s)
	case *ast.ReturnStmt:
		t.returnStatement(s)
	case *ast.LabeledStmt:
		t.refuse("a statement of a kernel has at most one label; use that one")
	case *ast.DeferStmt:
		t.refuse("a kernel cannot defer a call; make it before each return")
	case *ast.TypeSwitchStmt:
		t.refuse("a kernel has no interfaces or type switches; switch on a field that tells the kinds apart")
	default:
		t.refuse("a kernel has no goroutines or channels, because its items already run in parallel; use a loop")
	}
	t.top = t.declared
}

// declaration translates a var declaration within a function. Constants and types need no code.
func (t *translator) declaration(decl *ast.GenDecl) {
	for _, spec := range decl.Specs {
		if _, isType := spec.(*ast.TypeSpec); isType && len(t.frame.types) > 0 {
			t.refuse("a generic function of a kernel cannot declare a type; declare it at package level")
		}
		if decl.Tok != token.VAR {
			continue
		}
		spec := spec.(*ast.ValueSpec)
		t.hoist(spec.Values...)
		values := t.values(spec.Values)
		for i, name := range spec.Names {
			if spec.Values == nil {
				values = append(values, t.zeroFor(name))
			}
			t.define(name, values[i])
		}
	}
}

// zeroFor returns the initial value of a variable, in the memory that it will have.
func (t *translator) zeroFor(name *ast.Ident) operand {
	if t.hints.inMemory[t.placeAt(name.Pos())] {
		return t.zeroInMemory(t.allocate(t.typeOf(name)))
	}
	return t.zero(t.typeOf(name))
}

// define declares the variable that a name introduces.
func (t *translator) define(name *ast.Ident, value operand) {
	if name.Name == "_" {
		return
	}
	v := t.info().Defs[name]
	value = t.as(value, t.typeOf(name))
	changes := t.frame.pkg.usage.locals[v]
	if t.frame.counters[v] {
		changes = fixed
	}
	t.frame.variables[v] = t.declare(t.placeAt(name.Pos()), changes, value, fixed)
}

func (t *translator) assignment(s *ast.AssignStmt) {
	t.hoist(slices.Concat(s.Lhs, s.Rhs)...)
	if s.Tok == token.ASSIGN || s.Tok == token.DEFINE {
		t.bind(s.Lhs, t.values(s.Rhs))
		return
	}
	t.update(t.evaluate(s.Lhs[0]), s.Tok-token.ADD_ASSIGN+token.ADD, t.evaluate(s.Rhs[0]))
}

// bind assigns values to expressions, or defines those that are new names. It skips nil and blank ones.
func (t *translator) bind(list []ast.Expr, values []operand) {
	var targets, assigned []operand
	for i, e := range list {
		name, isName := ast.Unparen(e).(*ast.Ident)
		switch {
		case e == nil, isName && name.Name == "_":
		case isName && t.info().Defs[name] != nil:
			t.define(name, values[i])
		default:
			targets, assigned = append(targets, t.evaluate(e)), append(assigned, values[i])
		}
	}
	t.assignAll(targets, assigned)
}

// assignAll stores values as if all at once.
func (t *translator) assignAll(targets, values []operand) {
	for i, target := range targets {
		values[i] = t.as(values[i], target.typ)
		if i > 0 {
			targets[i], values[i] = t.pinAddress(target, fixed), t.snapshot(values[i], fixed)
		}
	}
	for i, target := range targets {
		t.assign(target, values[i])
	}
}

func (t *translator) returnStatement(s *ast.ReturnStmt) {
	t.hoist(s.Results...)
	var targets, values []operand
	for i, value := range t.values(s.Results) {
		// A named result in memory may be too large for a copy on the stack.
		if result := t.frame.results[i]; result.address == nil || result.address != value.address {
			targets, values = append(targets, result), append(values, value)
		}
	}
	t.assignAll(targets, values)
	t.jump(t.frame.exit)
}

func (t *translator) update(target operand, op token.Token, value operand) {
	target = t.pinAddress(target, shared)
	t.assign(target, t.binary(op, target, value))
}

// ifStatement emits an if statement. It translates only the live branch if the condition is a constant, and uses jumps
// to short-circuit && and ||.
func (t *translator) ifStatement(s *ast.IfStmt) {
	defer t.openScope()()
	t.statement(s.Init)
	// Package math calls assembly behind constant conditions, so the dead branch must not be translated.
	if known := t.info().Types[s.Cond].Value; known != nil {
		if goconstant.BoolVal(known) {
			t.statement(s.Body)
		} else {
			t.statement(s.Else)
		}
		return
	}
	if !isLogical(ast.Unparen(s.Cond)) {
		var otherwise func()
		if s.Else != nil {
			otherwise = func() { t.statement(s.Else) }
		}
		condition := t.condition(s.Cond)
		start := len(t.code)
		t.ifElse(condition, func() { t.statement(s.Body) }, otherwise)
		t.convertIf(start, condition)
		return
	}
	done := t.open(opBlock)
	t.branch(s.Cond, false, t.open(opBlock))
	t.statement(s.Body)
	if s.Else != nil {
		t.jump(done)
	}
	t.end()
	t.statement(s.Else)
	t.end()
}

// switchStatement nests a block for each clause. The tests are innermost, and each body follows the end of its block.
func (t *translator) switchStatement(name string, s *ast.SwitchStmt) {
	defer t.openScope()()
	t.statement(s.Init)
	var tag operand
	if s.Tag != nil {
		t.hoist(s.Tag)
		tag = t.snapshot(t.evaluate(s.Tag), private)
	}
	exit := t.open(opBlock)
	defer t.enter(branchTarget{name: name, exit: exit})()
	starts := make([]label, len(s.Body.List))
	for i := range slices.Backward(starts) {
		starts[i] = t.open(opBlock)
	}
	otherwise := exit
	for i, clause := range s.Body.List {
		cases := clause.(*ast.CaseClause).List
		if cases == nil {
			otherwise = starts[i]
		}
		for _, e := range cases {
			if s.Tag == nil {
				t.branch(e, true, starts[i])
				continue
			}
			t.hoist(e)
			t.jumpIf(t.areEqual(tag, t.evaluate(e)), starts[i])
		}
	}
	t.jump(otherwise)
	for _, clause := range s.Body.List {
		t.end()
		body := clause.(*ast.CaseClause).Body
		t.block(body)
		if !fallsThrough(body) {
			t.jump(exit)
		}
	}
	t.end()
}

func fallsThrough(body []ast.Stmt) bool {
	for _, s := range slices.Backward(body) {
		if labeled, ok := s.(*ast.LabeledStmt); ok {
			s = labeled.Stmt
		}
		if _, isEmpty := s.(*ast.EmptyStmt); !isEmpty {
			branch, ok := s.(*ast.BranchStmt)
			return ok && branch.Tok == token.FALLTHROUGH
		}
	}
	return false
}

// enter makes a statement the target of break and continue, until the result is called.
func (t *translator) enter(target branchTarget) (leave func()) {
	f := t.frame
	f.targets = append(f.targets, target)
	return func() { f.targets = f.targets[:len(f.targets)-1] }
}

// branchStatement emits a break, a continue or a forward goto.
func (t *translator) branchStatement(s *ast.BranchStmt) {
	if s.Tok == token.GOTO {
		to, isAhead := t.frame.gotos[s.Label.Name]
		if !isAhead {
			t.refuse("a goto in a kernel can only jump forward; use a for loop")
		}
		t.jump(to)
		return
	}
	for _, target := range slices.Backward(t.frame.targets) {
		to := map[token.Token]label{token.BREAK: target.exit, token.CONTINUE: target.next}[s.Tok]
		if to != 0 && (s.Label == nil || s.Label.Name == target.name) {
			t.jump(to)
			return
		}
	}
}

// definedBy returns the variables that a statement declares with :=.
func (t *translator) definedBy(s ast.Stmt) (all []types.Object) {
	if assignment, ok := s.(*ast.AssignStmt); ok && assignment.Tok == token.DEFINE {
		for _, name := range assignment.Lhs {
			all = append(all, t.info().Defs[name.(*ast.Ident)])
		}
	}
	return all
}
