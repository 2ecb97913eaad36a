package gokernel

import (
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
)

// maxEmitted limits the instructions of one kernel during inlining, so that a huge call tree fails early. It is far
// above what the format of own kernels allows.
const maxEmitted = 300_000

// hints hold what one attempt at a translation has learnt for the next. An attempt assumes the best of every variable
// and loop, and restarts when it finds that it has emitted code under a wrong assumption.
type hints struct {
	inMemory     map[place]bool
	regions      map[pointerLeaf]region
	staysLoop    map[place]bool
	sharesScope  map[string]bool // by frame.calls, for a call whose variables belong to its caller's scope
	neverUnrolls bool
}

// A place identifies a declaration or a loop within one inlined call.
type place struct {
	calls string
	pos   token.Pos
	index int // tells apart the results of a function
}

type pointerLeaf struct {
	place
	leaf int
}

func newHints() *hints {
	return &hints{
		inMemory: map[place]bool{}, regions: map[pointerLeaf]region{}, staysLoop: map[place]bool{},
		sharesScope: map[string]bool{},
	}
}

var errRestart = errors.New("the translation must restart with new hints")

// A site is what the kernel's table of lines says about an instruction.
type site struct {
	pos    token.Pos
	reason string
}

// A translator makes one attempt at one kernel.
type translator struct {
	*program
	hints *hints
	frame *frame

	code       []instruction
	locals     []valueType // Local 0 is the item's number, which no term reads directly.
	parameters int
	labels     uint64
	loops      int       // that are open
	passed     [][]check // on the way to the current instruction, for the function and each open block

	scope
	stackSize uint32
	constants
	globals map[globalName]operand

	pos        token.Pos // in the author's code
	libraryPos token.Pos // in the library that this calls, if any
}

// A frame is an inlined call.
type frame struct {
	pkg       *source
	function  *types.Func // nil for a function literal or an initializer
	body      ast.Node
	depth     int    // depth of the scope that the call has opened, if any
	calls     string // the positions of the calls that lead here
	caller    *frame
	enclosing *frame // of a function literal
	types     typeArguments
	variables map[types.Object]operand
	counters  map[types.Object]bool // the counters of for loops that are translated like range clauses
	hoisted   map[ast.Expr][]operand

	results []operand
	exit    label
	targets []branchTarget
	gotos   map[string]label
}

// A failure is the panic that ends an attempt.
type failure struct{ err error }

func newTranslator(p *program, h *hints) *translator {
	return &translator{program: p, hints: h, passed: [][]check{nil}, globals: map[globalName]operand{}}
}

// run makes one attempt to translate a kernel, and turns the panic that ends a failed attempt into an error.
func (t *translator) run(pkg *source, decl *ast.FuncDecl) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case failure:
			err = r.err
		default:
			err = fmt.Errorf("%s: meshctl cannot translate this code (%v); write it in another way, and report this",
				t.line(t.pos), r)
		}
	}()
	t.frame = t.newFrame(pkg, nil)
	t.entry(decl)
	return nil
}

func (t *translator) newFrame(pkg *source, body ast.Node) *frame {
	f := &frame{
		pkg: pkg, body: body, caller: t.frame, types: typeArguments{}, counters: map[types.Object]bool{},
		variables: map[types.Object]operand{}, hoisted: map[ast.Expr][]operand{}, gotos: map[string]label{},
	}
	if t.frame != nil {
		f.calls = fmt.Sprint(t.frame.calls, " ", t.pos, "/", t.libraryPos)
	}
	return f
}

func (t *translator) restart() { panic(failure{errRestart}) }

// at makes pos the current position, and returns a function that restores the previous one.
func (t *translator) at(pos token.Pos) (restore func()) {
	previous, previousInLibrary := t.pos, t.libraryPos
	if t.frame.pkg.isLibrary {
		t.libraryPos = pos
	} else {
		t.pos, t.libraryPos = pos, token.NoPos
	}
	return func() { t.pos, t.libraryPos = previous, previousInLibrary }
}

func (t *translator) info() *types.Info { return t.frame.pkg.info }

func (t *translator) typeOf(e ast.Expr) types.Type {
	return t.frame.types.substitute(types.Default(t.info().TypeOf(e)))
}

func (t *translator) placeAt(pos token.Pos) place { return place{calls: t.frame.calls, pos: pos} }

func (t *translator) source(path string) *source {
	pkg, err := t.load(path)
	if err != nil {
		t.refuse("%v", err)
	}
	return pkg
}

// emit appends the code of the operands, and then an instruction.
func (t *translator) emit(in instruction, operands ...term) {
	t.push(operands...)
	in.site.pos = t.pos
	t.code = append(t.code, in)
	if len(t.code) > maxEmitted {
		t.refuseUse("the kernel is too large once its calls are inlined; call large functions from fewer places, " +
			"for example in a loop")
	}
}

func (t *translator) push(operands ...term) {
	for _, x := range operands {
		for _, in := range x.code {
			t.emit(in)
		}
	}
}

// A label names a block, a loop or an if.
type label uint64

func (t *translator) open(op opcode, operands ...term) label {
	t.labels++
	t.emit(instruction{op: op, immediate: t.labels}, operands...)
	t.passed = append(t.passed, nil)
	return label(t.labels)
}

func (t *translator) end() {
	t.emit(instruction{op: opEnd})
	t.passed = t.passed[:len(t.passed)-1]
}

func (t *translator) jump(to label) { t.emit(instruction{op: opBr, immediate: uint64(to)}) }

func (t *translator) jumpIf(condition term, to label) {
	t.emit(instruction{op: opBrIf, immediate: uint64(to)}, condition)
}

// ifElse emits two alternatives, of which the second may be nil.
func (t *translator) ifElse(condition term, yes, no func()) {
	t.open(opIf, condition)
	yes()
	if no != nil {
		t.emit(instruction{op: opElse})
		t.passed[len(t.passed)-1] = nil
		no()
	}
	t.end()
}

func (t *translator) fault(reason string) {
	t.emit(instruction{op: opUnreachable, site: site{reason: reason}})
}

func (t *translator) faultIf(condition term, reason string) {
	if !condition.isConstant(0) {
		t.ifElse(condition, func() { t.fault(reason) }, nil)
	}
}

// newLocal allocates a Wasm local, and returns the term that reads it. Locals are reused, so every path must set the
// local before reading it, and a local first set in a loop does not keep its value for the next iteration.
func (t *translator) newLocal(kind valueType) term {
	t.locals = append(t.locals, kind)
	return compute(kind, instruction{op: opLocalGet, immediate: uint64(len(t.locals) - 1)})
}

func (t *translator) set(local, x term) {
	t.emit(instruction{op: opLocalSet, immediate: local.local(), operand: len(x.code)}, x)
}

// pin evaluates x now into a new local, and returns the term that reads the local. It returns x itself if that is a
// single instruction whose mutability is no greater than most.
func (t *translator) pin(x term, most mutability) term {
	if len(x.code) <= 1 && x.mutability <= most {
		return x
	}
	if x.narrow != nil {
		// Whichever of the two forms stays unused is dropped later.
		x.narrow = new(t.pin(*x.narrow, fixed))
	}
	local := t.newLocal(x.kind)
	t.set(local, x)
	x.code, x.mutability = local.code, fixed
	return x
}

// atom returns x in a form that is cheap to use several times.
func (t *translator) atom(x term) term { return t.pin(x, shared) }
