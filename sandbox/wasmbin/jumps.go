package wasmbin

// This file implements jump threading for Go programs. Go compiles a function to a loop that starts with a br_table.
// To jump, the code stores the target's number in a local and branches back to the loop header. The rewriter turns
// forward jumps into direct branches, which saves about as much time as metering costs. The fuel charged is still
// that of the original path.

// maxThreadedLocals is the maximum number of locals in a function whose jumps are threaded. With more locals than CPU
// registers, every merge point copies them through memory, which is slower than the br_table.
const maxThreadedLocals = 16

// A dispatch describes a loop that begins with a br_table, which is how the Go compiler implements jumps in Wasm.
type dispatch struct {
	stage   stage
	loop    int    // index of the dispatch loop in the stack of open blocks (scan.frames)
	local   uint32 // index of the Wasm local whose value selects the br_table target
	targets []int  // block index of each br_table target
	open    int    // number of outermost blocks that have stayed open since the br_table
	fuel    int64  // fuel cost of the instructions from the loop header through the br_table
	number  uint32 // br_table entry that the jump being matched will select
}

// A stage is a state of the pattern matcher that recognises Go's br_table dispatch loops and the jumps that use them.
type stage uint8

const (
	noDispatch stage = iota
	atLoop           // the matcher has seen a loop instruction, followed only by block instructions
	atLocal
	dispatched
	atNumber
	atJump // the matcher has seen a jump store a constant in the local that the br_table reads
)

// follow advances the pattern matcher by one instruction. The second argument is the current block nesting depth.
func (d *dispatch) follow(in instr, open int) {
	if d.stage < dispatched {
		d.find(in, open)
		return
	}
	switch {
	case in.code == opI32Const:
		d.stage, d.number = atNumber, in.x
	case in.code == opLocalSet && d.stage == atNumber && in.x == d.local:
		d.stage = atJump
	default:
		d.stage = dispatched
	}
	if in.code == opEnd {
		if d.open = min(d.open, open-1); d.open <= d.loop {
			d.stage = noDispatch
		}
	}
}

func (d *dispatch) find(in instr, open int) {
	d.fuel += in.fuel()
	switch {
	case in.code == opLoop && in.block == noType:
		d.stage, d.loop, d.fuel = atLoop, open, 0
	case in.code == opBlock && in.block == noType && d.stage == atLoop:
	case in.code == opLocalGet && d.stage == atLoop:
		d.stage, d.local = atLocal, in.x
	case in.code == opBrTable && d.stage == atLocal:
		d.stage, d.open, d.targets = dispatched, open, d.targets[:0]
		for _, x := range in.targets {
			d.targets = append(d.targets, open-1-int(x))
		}
	default:
		d.stage = noDispatch
	}
}

// directTarget returns the final destination of a branch that goes through the dispatch loop's br_table, so that the
// branch can jump there directly. It succeeds only for forward jumps whose destination is known.
func (d *dispatch) directTarget(in instr, open int) (label uint32, ok bool) {
	if in.code != opBr || d.stage != atJump || open-1-int(in.x) != d.loop {
		return 0, false
	}
	place := d.targets[min(int64(d.number), int64(len(d.targets)-1))]
	if place >= d.open || place == d.loop {
		return 0, false
	}
	return uint32(open - 1 - place), true
}
