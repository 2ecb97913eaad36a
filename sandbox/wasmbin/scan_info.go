package wasmbin

// scanInfo holds the facts that validating a module collects for the rewriter. The collecting methods do nothing on a
// nil receiver.
type scanInfo struct {
	sections  [14]byteRange // byte range of each section in the binary, indexed by section ID
	customs   []byteRange
	functions []function
	mutable   []bool   // whether each global is mutable
	datas     []uint32 // size in bytes of each data segment
	start     int64    // index of the module's start function, or -1 if there is none
	vectors   bool     // the module uses 16-byte vector values
	blocks    []bool   // for each open block of the current function, whether it is a loop
	loops     []int    // loops that enclose the current instruction, as indices into function.callFree
}

// A byteRange is the range b[at:end] of the binary.
type byteRange struct{ at, end int }

// A function holds what the scan learned about one function, for the rewriter's second pass.
type function struct {
	byteRange       // location of the function body in the binary, including the declarations of locals
	slots     int64 // estimated stack frame size in 8-byte words
	height    int   // maximum operand stack height
	weight    int64 // total fuel cost of the function's instructions
	calls     bool  // whether the function may call other functions defined in the module
	loops     bool
	floats    bool   // whether the function has instructions that may produce a NaN
	callFree  []bool // for each loop in order, whether it contains no calls
}

func (n *scanInfo) section(id, at, end int) {
	switch {
	case n == nil:
	case id == 0:
		n.customs = append(n.customs, byteRange{at, end})
	default:
		n.sections[id] = byteRange{at, end}
	}
}

// dropCustom forgets the custom section that is being read.
func (n *scanInfo) dropCustom() {
	if n != nil {
		n.customs = n.customs[:len(n.customs)-1]
	}
}

func (n *scanInfo) global(mutable bool) {
	if n != nil {
		n.mutable = append(n.mutable, mutable)
	}
}

func (n *scanInfo) startAt(function uint32) {
	if n != nil {
		n.start = int64(function)
	}
}

func (n *scanInfo) data(size uint32) {
	if n != nil {
		n.datas = append(n.datas, size)
	}
}

func (n *scanInfo) body(at, end int) {
	if n != nil {
		n.functions = append(n.functions, function{byteRange: byteRange{at, end}})
	}
}

func (n *scanInfo) instr(in instr, imports, height int) {
	if n == nil {
		return
	}
	f := &n.functions[len(n.functions)-1]
	f.weight += in.fuel()
	f.slots++
	f.height = max(f.height, height)
	switch {
	case in.code == opCall:
		f.calls = f.calls || int(in.x) >= imports
	case in.code == opIndirect:
		f.calls = true
	case in.code == opLoop:
		f.loops = true
	case floatResult(in.code) != 0:
		f.floats = true
	}
	if in.code>>8 == opVector {
		n.vectors = true
	}
	n.loop(f, in.code)
}

// loop tracks which loops contain no calls.
func (n *scanInfo) loop(f *function, code uint32) {
	switch {
	case code == opBlock || code == opIf:
		n.blocks = append(n.blocks, false)
	case code == opLoop:
		n.blocks = append(n.blocks, true)
		n.loops = append(n.loops, len(f.callFree))
		f.callFree = append(f.callFree, true)
	case code == opEnd && len(n.blocks) > 0:
		last := len(n.blocks) - 1
		if n.blocks[last] {
			inner := n.loops[len(n.loops)-1]
			n.loops = n.loops[:len(n.loops)-1]
			if !f.callFree[inner] {
				n.markLoopCalls(f)
			}
		}
		n.blocks = n.blocks[:last]
	case calls(code):
		n.markLoopCalls(f)
	}
}

func (n *scanInfo) markLoopCalls(f *function) {
	if len(n.loops) > 0 {
		f.callFree[n.loops[len(n.loops)-1]] = false
	}
}

// frameSlots is the fixed overhead of a stack frame, in 8-byte words.
const frameSlots = 16

// endFunction estimates the function's stack frame size. Each value that is live across a call or a merge gets its
// own slot, and there cannot be more such values than instructions and locals.
func (n *scanInfo) endFunction(s *scan) {
	if n == nil {
		return
	}
	f := &n.functions[len(n.functions)-1]
	places := min(int64(s.used[spills]+s.used[live]), f.slots+int64(s.used[locals])) + int64(f.height)
	if n.vectors {
		places *= 2
	}
	f.slots = frameSlots + int64(s.used[arity]) + places
}

func (n *scanInfo) valueType(typ byte) {
	if n != nil && typ == 0x7b {
		n.vectors = true
	}
}
