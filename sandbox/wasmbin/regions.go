package wasmbin

// Fuel is charged once per region, which is a basic block of Wasm code. A region's cost is either deducted at its
// start, or deferred and added to the cost of each region that can follow it. Deferring saves instructions: the cost
// of the code before an if/else, for example, is added to both branches, so one deduction executes instead of two. In
// total, a run pays for exactly the instructions that it executed.
//
// Costs are never deferred past the start or end of a loop or function, or past a call, because the fuel is
// observable there or much code may follow. A trap inside a region may leave the whole region charged, or a deferred
// cost unpaid.
//
// The remaining fuel is checked at the start of loops and functions, and within long stretches of other code.

// maxUnchecked is the most fuel that code may use between two fuel checks.
const maxUnchecked = 1 << 13

// A function without calls or loops omits its fuel check if it costs at most this much fuel. The next check in its
// caller comes soon enough.
const trivialWeight = 256

// maxOwed is the largest fuel cost that one basic block may defer to its successors. A higher limit would not
// eliminate any more fuel deductions.
const maxOwed = 64

// A charge is the fuel cost of one basic block, with the code position at which the fuel is deducted.
type charge struct {
	at          int // byte offset of the fuel deduction in the rewritten function
	fuel        int64
	check       check
	fuelInLocal bool
	calls       bool
	from, to    junction
}

// A check says which limits (fuel, call depth) the generated code tests at the start of a basic block.
type check uint8

const (
	noCheck check = iota
	checkFuel
	checkLoop  // tests the fuel at a loop header; if none is left, exits the loop, refuels and re-enters
	checkEntry // checks fuel and call depth on entry to a non-leaf function
)

// A junction is a control-flow point where some basic blocks end and others begin. A block may defer its fuel cost to
// its successors, so all paths into one junction must defer the same amount.
type junction int32

// settled is a special junction that stands for all points at which the fuel cost so far has been deducted in full.
const settled junction = 0

type junctionState struct {
	parent junction // union-find parent; a root points to itself
	known  bool
	owed   int64
}

// A regionBlock is the fuel metering state of a Wasm block whose end has not been reached yet.
type regionBlock struct {
	label     junction // control-flow point that branches to this block jump to
	other     junction // control-flow point where an if's false path starts; cleared at the else instruction
	reached   bool     // whether any branch targets the end of the block
	dead      bool     // the block is unreachable
	unchecked int64    // maximum fuel used since the last fuel check, over all paths to the end of the block
	before    int64    // fuel used since the last fuel check, at the start of the block
	wraps     uint32   // number of extra blocks that the rewriter added around this block and its enclosing blocks
}

// regions is the metering state of the function being rewritten.
type regions struct {
	code        []byte
	charges     []charge
	junctions   []junctionState
	blocks      []regionBlock // fuel metering state of each open Wasm block, outermost first
	unchecked   int64
	dead        bool
	fuelInLocal bool // the remaining fuel is cached in a local
}

func (r *regions) begin(c check) {
	r.code, r.charges, r.blocks = r.code[:0], r.charges[:0], r.blocks[:0]
	r.junctions = append(r.junctions[:0], junctionState{known: true})
	r.unchecked, r.dead = 0, false
	r.charge(settled, c)
	r.openBlock(0, settled)
}

func (r *regions) newJunction() junction {
	p := junction(len(r.junctions))
	r.junctions = append(r.junctions, junctionState{parent: p})
	return p
}

func (r *regions) find(p junction) junction {
	for r.junctions[p].parent != p {
		r.junctions[p].parent = r.junctions[r.junctions[p].parent].parent
		p = r.junctions[p].parent
	}
	return p
}

// unite merges two junctions in the union-find structure. One basic block leads to both, so they must have the same
// deferred fuel cost.
func (r *regions) unite(a, b junction) {
	a, b = r.find(a), r.find(b)
	// The lower index becomes the root, so the special junction 0 always remains a root.
	r.junctions[max(a, b)].parent = min(a, b)
}

// charge starts a new basic block, with its own fuel cost, at the current end of the rewritten code.
func (r *regions) charge(from junction, c check) {
	r.charges = append(r.charges, charge{at: len(r.code), check: c, fuelInLocal: r.fuelInLocal, from: from})
	if c != noCheck {
		r.unchecked = 0
	}
}

func (r *regions) current() *charge { return &r.charges[len(r.charges)-1] }

// leave ends the current basic block and records the control-flow point that follows the block.
func (r *regions) leave(to junction) {
	if r.dead {
		return
	}
	c := r.current()
	c.to = to
	if c.calls {
		r.unite(to, settled)
	}
}

func (r *regions) spendFuel(n int64) {
	if r.dead || n == 0 {
		return
	}
	if r.unchecked += n; r.unchecked > maxUnchecked {
		r.leave(settled)
		r.charge(settled, checkFuel)
		r.unchecked = n
	}
	r.current().fuel += n
}

func (r *regions) openBlock(wraps uint32, label junction) {
	if n := len(r.blocks); n > 0 {
		wraps += r.blocks[n-1].wraps
	}
	r.blocks = append(r.blocks, regionBlock{label: label, dead: r.dead, before: r.unchecked, wraps: wraps})
}

// label translates a branch depth to the rewritten code, which has extra wrapper blocks.
func (r *regions) label(x uint32) uint32 {
	top := len(r.blocks) - 1
	return x + r.blocks[top].wraps - r.blocks[top-int(x)].wraps
}

// branchTarget records a branch to label x and returns the control-flow point that the branch jumps to.
func (r *regions) branchTarget(x uint32) junction {
	b := &r.blocks[len(r.blocks)-1-int(x)]
	if !r.dead && b.label != settled {
		b.reached = true
		b.unchecked = max(b.unchecked, r.unchecked)
	}
	return b.label
}

func (r *regions) beginElse() {
	r.leave(r.branchTarget(0))
	b := &r.blocks[len(r.blocks)-1]
	r.dead, r.unchecked = b.dead, b.before
	r.branchPoint(b.other, noCheck)
	b.other = settled
}

func (r *regions) closeBlock() {
	last := len(r.blocks) - 1
	b := r.blocks[last]
	if b.other != settled && !b.dead { // an if without an else
		r.unite(b.label, b.other)
		b.reached, b.unchecked = true, max(b.unchecked, b.before)
	}
	r.blocks = r.blocks[:last]
	if last == 0 {
		r.leave(settled)
		return
	}
	if !b.reached {
		return
	}
	r.leave(b.label)
	if !r.dead {
		b.unchecked = max(b.unchecked, r.unchecked)
	}
	r.dead, r.unchecked = false, b.unchecked
	r.charge(b.label, noCheck)
}

func (r *regions) branchPoint(from junction, c check) {
	if !r.dead {
		r.charge(from, c)
	}
}

// flow updates the basic blocks used for fuel metering after an instruction has been emitted. At that point,
// scan.frames already includes any Wasm block that the instruction opened.
func (w *rewriter) flow(in instr) {
	switch in.code {
	case opBlock:
		w.openBlock(0, w.newJunction())
	case opLoop:
		w.leave(settled)
		if w.wrappable(in) {
			w.openBlock(loopWraps, settled)
			w.branchPoint(settled, checkLoop)
		} else {
			w.openBlock(0, settled)
			w.branchPoint(settled, checkFuel)
		}
	case opIf:
		both := w.newJunction()
		w.leave(both)
		w.openBlock(0, w.newJunction())
		w.blocks[len(w.blocks)-1].other = both
		w.branchPoint(both, noCheck)
	case opElse:
		w.beginElse()
	case opEnd:
		w.closeBlock()
	case opBrIf:
		to := w.branchTarget(in.x)
		w.leave(to)
		w.branchPoint(to, noCheck)
	case opBr, opBrTable, opReturn, opUnreachable:
		w.leave(w.successors(in))
		w.dead = true
	default:
		if calls(in.code) {
			w.current().calls = true
		}
	}
}

// successors returns the control-flow point that follows an unconditional branch, return or trap.
func (w *rewriter) successors(in instr) junction {
	switch in.code {
	case opBr:
		return w.branchTarget(in.x)
	case opBrTable:
		to := w.branchTarget(in.targets[0])
		for _, x := range in.targets[1:] {
			w.unite(to, w.branchTarget(x))
		}
		return to
	}
	return settled
}

// settle computes how much fuel to deduct at the start of each basic block. To save deductions, the first block that
// leads to a control-flow point defers its cost to the blocks after that point. A cost above maxOwed is not deferred.
func (r *regions) settle() {
	for i := range r.charges {
		c := &r.charges[i]
		from, to := &r.junctions[r.find(c.from)], &r.junctions[r.find(c.to)]
		due := from.owed + c.fuel
		if !to.known {
			to.known = true
			if due <= maxOwed {
				to.owed = due
			}
		}
		c.fuel = due - to.owed
	}
}
