// Package wasm checks a kernel's module, and compiles it to the form of package ir.
//
// The package adds every check that makes a kernel safe, so those exist only once for all back ends. Its time and
// memory are bounded whatever the module's bytes. The functions are safe for concurrent use.
//
// Which modules are refused, the faults and their sites, and the fuel are all visible in a command's report. They are
// part of the kernel table, and must not change.
//
// # Terms
//
// A kernel is a Wasm function that a device runs once for each item, like a GPU thread. An item writes its results to
// its row, and may address only a few ranges of memory, its windows. A fault ends an item like a trap, at an
// instruction that is called its site. Fuel counts an item's instructions. Package ir has the details.
//
// To refuse a module is to reject it with an *Error.
package wasm

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/kernel"
)

// These are the addresses at which the windows begin. The window of constants lies below them.
const (
	StackAddress  = 0x1000_0000
	RowAddress    = 0x2000_0000
	InputsAddress = 0x4000_0000
)

// These are the limits of the format. Sizes are in bytes.
const (
	MaxStack = 8 << 10

	maxName         = 256
	maxConstants    = 256 << 10
	maxInstructions = 50_000
	maxFunctions    = 1 << 16
	maxLocals       = 2048
	maxDepth        = 1000
	// maxEffort bounds the compiler's work where that grows with the product of two other limits, such as the number of
	// locals times the number of branches.
	maxEffort = 1 << 23
	// maxCode bounds the instructions of the result, because a driver's compiler gets them all.
	maxCode = 4 * maxInstructions
)

// ImportModule is the module of the accumulators' functions.
const ImportModule = "mesh_kernel_v1"

// A compiler holds the state of one call of Compile.
type compiler struct {
	*ir.Builder
	module  *module
	program *ir.Program

	signature Signature
	inputs    []input
	origins   map[int]origin // of the addresses, by access.key; nil while they are being found

	stack  []ir.Reg // the operands
	blocks []*block // the open blocks of all open calls
	call   *call
	site   int  // the index of the current instruction in program.Sites
	isDead bool // No path reaches the current instruction.

	fuel   ir.Reg // what the item has left, apart from unpaid
	unpaid uint64 // the fuel of the instructions since the last branch or label

	effort      int
	assignments int // at the ends of blocks, which Builder.Len does not count
}

// A call is a function whose body is being inlined.
type call struct {
	body   *body
	locals []ir.Reg // their current values
	base   int      // the index of the function's own block in compiler.blocks
	site   int      // the site of the call instruction, or -1
}

// Compile returns the program of a kernel for a custom command. Its error is an *Error.
func Compile(code []byte) (*ir.Program, error) { return CompileFor(code, Signature{IsJoined: true}) }

// CompileFor returns the program of a kernel for the commands with a signature. Its error is an *Error.
func CompileFor(code []byte, s Signature) (*ir.Program, error) {
	c := &compiler{program: new(ir.Program), site: -1, signature: s}
	refusal := catch(func() {
		c.module = readModule(code)
		c.compileEntry()
		if !s.IsJoined {
			origins := findOrigins(c.program, c.inputs)
			c = &compiler{module: c.module, program: new(ir.Program), site: -1, signature: s, origins: origins}
			c.compileEntry()
		}
	})
	if refusal == nil {
		return c.program, nil
	}
	refusal.Offsets = append(refusal.Offsets, Offsets(c.program.Sites, c.site)...)
	return nil, refusal
}

// Offsets returns the position of a site in the kernel's module, and then those of the calls that lead there.
func Offsets(sites []ir.Site, site int) (offsets []int) {
	for ; site >= 0 && site < len(sites); site = int(sites[site].Caller) {
		offsets = append(offsets, int(sites[site].Offset))
	}
	return offsets
}

// compileEntry checks the signature of the module's exported function, and compiles it as the program for one item,
// with every call inlined.
func (c *compiler) compileEntry() {
	m, p := c.module, c.program
	entry := &m.functions[m.entry]
	params := entry.signature.params
	checkTypes(entry.source.at, params)
	if len(params) < 2 || params[0] != ir.I32 || params[1] != ir.I32 || len(entry.signature.results) > 0 {
		refuse(entry.source.at, "it must take a 32-bit item and the address of a row first, and return nothing")
	}
	if len(params)-2 > kernel.MaxArguments {
		refuse(entry.source.at, "it has more than %d arguments; put some into an input", kernel.MaxArguments)
	}
	p.Name, p.Arguments, p.Constants, p.StackSize = m.name, params[2:], m.constants, (m.stackSize+7)&^7
	p.KeepsRows, p.IsJoined = c.signature.KeepsRows, c.signature.IsJoined
	c.Builder = ir.NewBuilder(p)
	c.fuel = c.NewVariable(ir.I32)
	c.Emit(ir.Instr{Op: ir.Move, Dst: c.fuel, A: c.uniform(ir.FuelLimit)})
	c.clearWindows()
	c.push(c.Compute(ir.I32, ir.Instr{Op: ir.Item}), c.Const(ir.I32, RowAddress))
	c.pushArguments()
	c.inline(entry, c.Const(ir.I32, uint64(StackAddress+m.stackSize)))
	c.site = len(p.Sites) - 1
	c.checkFuel()
	c.Emit(ir.Instr{Op: ir.Return, A: c.fuel})
	p.MostFuel += uint64(p.StackSize / stackBytesPerFuel)
	c.Finish()
}

func (c *compiler) uniform(index uint32) ir.Reg {
	return c.Compute(ir.I32, ir.Instr{Op: ir.Uniform, Imm: index})
}

func (c *compiler) refuse(format string, args ...any) {
	refuse(int(c.program.Sites[c.site].Offset), format, args...)
}

// spend counts compiler work whose amount the module controls, and refuses the module once that exceeds maxEffort.
func (c *compiler) spend(effort int) {
	c.effort += effort
	if c.effort > maxEffort || c.Len()+c.assignments > maxCode {
		c.refuse("it has too many branches, variables and memory accesses; split the kernel")
	}
}

// inline compiles a call of f, whose arguments are on the stack.
func (c *compiler) inline(f *function, stackPointer ir.Reg) {
	if f.isActive {
		c.refuse("it is recursive; use a loop with a small array as its stack")
	}
	if f.body == nil {
		f.body = c.module.decode(f)
	}
	callee := &call{body: f.body, locals: c.popAll(f.signature.params), base: len(c.blocks), site: c.site}
	for _, t := range f.body.locals[len(callee.locals):] {
		callee.locals = append(callee.locals, c.Const(t, 0))
	}
	callee.locals[len(callee.locals)-1] = stackPointer
	c.effort += len(callee.locals)
	caller := c.call
	c.call, f.isActive = callee, true
	for pc := 0; pc < len(f.body.code); pc++ {
		c.compileInstruction(pc)
		if c.isDead && len(c.blocks) > callee.base {
			pc = c.innermost().next - 1
		}
	}
	c.call, f.isActive = caller, false
}

// compileInstruction compiles the instruction at index pc of the function that is being inlined.
func (c *compiler) compileInstruction(pc int) {
	in := &c.call.body.code[pc]
	c.site = len(c.program.Sites)
	c.program.Sites = append(c.program.Sites, ir.Site{Offset: int32(in.offset), Caller: int32(c.call.site)})
	if c.site >= maxInstructions {
		refuseSize(in.offset)
	}
	c.spend(1)
	c.unpaid += fuelOf(in.op)
	c.program.MostFuel += mostFuelOf(in.op)
	switch op := in.op; {
	case op <= opReturn:
		c.compileControl(pc)
	case op == opCall && c.call.body.code[pc+1].op == opUnreachable:
		c.stop()
	case op == opCall:
		c.compileCall(in.index)
	case op == opDrop:
		c.popAny()
	case op == opSelect:
		condition, second := c.NonZero(c.pop(ir.I32)), c.popAny()
		c.push(c.Choose(condition, c.pop(c.TypeOf(second)), second))
	case op == opLocalGet:
		c.push(c.call.locals[in.index])
	case op == opLocalSet, op == opLocalTee:
		c.call.locals[in.index] = c.pop(c.call.body.locals[in.index])
		if op == opLocalTee {
			c.push(c.call.locals[in.index])
		}
	case op <= opLastStore:
		c.compileAccess(in)
	case op <= opF64Const:
		c.push(c.Const(ir.I32-ir.Type(op-opI32Const), in.value))
	case op == opMemoryCopy, op == opMemoryFill:
		c.compileBulk(op)
	default:
		c.compileNumeric(op)
	}
}

// compileCall inlines a call of one of the module's functions, or compiles a call of an accumulator's import. It
// refuses any other import.
func (c *compiler) compileCall(index uint32) {
	if int64(index) >= int64(len(c.module.functions)) {
		c.refuse("the module is malformed: it has no function %d", index)
	}
	f := &c.module.functions[index]
	if f.imported == "" {
		c.inline(f, c.call.locals[len(c.call.locals)-1])
		return
	}
	names := []string{ImportModule + ".add", ImportModule + ".min", ImportModule + ".max"}
	list := slices.Index(names, f.imported)
	if list < 0 || !slices.Equal(f.signature.params, []ir.Type{ir.I32, ir.I64}) || len(f.signature.results) > 0 {
		c.refuse("it calls the host function %.100q; a kernel cannot print, read files or use the device", f.imported)
	}
	c.accumulate(ir.Sums + uint32(list))
}

func (c *compiler) accumulate(list uint32) {
	value := c.pop(ir.I64)
	cell := c.pop(ir.I32)
	c.unpaid += accumulateFuel - fuelOf(opCall)
	c.program.MostFuel += accumulateFuel
	c.faultIf(ir.Cond{Test: ir.LessU, X: cell, Y: c.uniform(list)}.Not(), ir.BadCell)
	for earlier := uint32(ir.Sums); earlier < list; earlier++ {
		cell = c.Apply(ir.Add, cell, c.uniform(earlier))
	}
	c.Emit(ir.Instr{Op: ir.Accumulate, A: cell, B: value, Imm: list})
}

func (c *compiler) faultIf(condition ir.Cond, kind ir.FaultKind) {
	c.StopIf(condition, ir.FaultAt(kind, c.site))
}

// stop compiles an instruction that always faults.
func (c *compiler) stop() {
	c.faultIf(ir.Cond{}, ir.Unreachable)
	c.isDead = true
}

func (c *compiler) push(values ...ir.Reg) { c.stack = append(c.stack, values...) }

func (c *compiler) popAny() ir.Reg {
	if len(c.blocks) > 0 && len(c.stack) <= c.innermost().height {
		c.refuse("the module is malformed: an instruction lacks an operand")
	}
	value := c.stack[len(c.stack)-1]
	c.stack = c.stack[:len(c.stack)-1]
	return value
}

func (c *compiler) pop(t ir.Type) ir.Reg {
	value := c.popAny()
	if c.TypeOf(value) != t {
		c.refuse("the module is malformed: an operand has the type %v instead of %v", c.TypeOf(value), t)
	}
	return value
}

func (c *compiler) popAll(types []ir.Type) []ir.Reg {
	c.effort += len(types)
	values := make([]ir.Reg, len(types))
	for i, t := range slices.Backward(types) {
		values[i] = c.pop(t)
	}
	return values
}
