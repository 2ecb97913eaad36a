package wasmbin

// helpers lists the Wasm functions that the rewriter adds to a module. Each helper function is added on first use.

type helpers struct {
	first uint32 // function index of the first helper
	list  []helper
}

type helper struct {
	kind helpKind
	x    uint32 // data segment index, for helpInit
	typ  uint32
	body asm
}

type helpKind int

const (
	helpEnter helpKind = iota // handles a failed fuel or depth check at function entry
	helpFill                  // helper function that performs memory.fill in chunks
	helpCopy                  // helper function that performs memory.copy in chunks
	helpInit                  // helper function that performs memory.init in chunks
	helpGrow                  // helper function that charges fuel and then performs memory.grow
	// helper function that takes a byte count, charges fuel for the bytes and returns the count
	helpBytes
	// helper function that takes a table entry count, charges fuel for the entries and returns the count
	helpEntries
)

var bulkHelpers = map[uint32]helpKind{opMemoryFill: helpFill, opMemoryCopy: helpCopy, opMemoryGrow: helpGrow}

// helper returns the function index of a helper, generating it on first use.
func (w *rewriter) helper(kind helpKind, x uint32) uint32 {
	for i, h := range w.helpers.list {
		if h.kind == kind && h.x == x {
			return w.helpers.first + uint32(i)
		}
	}
	defer func(fuelInLocal bool) { w.fuelInLocal = fuelInLocal }(w.fuelInLocal)
	w.fuelInLocal = false
	h := helper{kind: kind, x: x, typ: typeBulk}
	switch kind {
	case helpEnter:
		h.typ, h.body = typeDepth, w.enter()
	case helpFill:
		h.body = w.chunked(asm{opMisc, 0x0b, 0}, false, -1)
	case helpCopy:
		h.body = w.chunkedCopy()
	case helpInit:
		op := appendU32([]byte{opMisc, 0x08}, x)
		h.body = w.chunked(append(op, 0), true, int64(w.info.datas[x]))
	case helpGrow:
		h.typ, h.body = typeSize, w.grow()
	case helpBytes:
		h.typ, h.body = typeSize, w.sized(bytesShift)
	case helpEntries:
		h.typ, h.body = typeSize, w.sized(entriesShift)
	}
	h.body = append(h.body, opEnd)
	w.helpers.list = append(w.helpers.list, h)
	return w.helpers.first + uint32(len(w.helpers.list)) - 1
}

// Opcodes used in generated code.
const (
	emptyBlock  = 0x40
	i32Eqz      = 0x45
	i32GreaterU = 0x4b
	i32LessU    = 0x49
	i32LessEqU  = 0x4d
	i64LessS    = 0x53
	i64GreaterU = 0x56
	i32Add      = 0x6a
	i32Sub      = 0x6b
	i32And      = 0x71
	i32Or       = 0x72
	i64Add      = 0x7c
	i64Sub      = 0x7d
	i64Mul      = 0x7e
	i64And      = 0x83
	i64Or       = 0x84
	i64Shl      = 0x86
	i64ShrU     = 0x88
	extendU     = 0xad // i64.extend_i32_u
	opSelect    = 0x1b

	i32Reinterpret = 0xbc // reinterpret opcodes are named after their result type
	i64Reinterpret = 0xbd
	f32Reinterpret = 0xbe
	f64Reinterpret = 0xbf
)

// enter generates the helper that a function calls on entry if the remaining fuel or the remaining call depth is
// negative. The helper's parameter is the remaining depth.
func (w *rewriter) enter() asm {
	c := asm{0}
	w.appendCheck(&c)
	c.get(0)
	c.i64(0)
	c.op(i64LessS, opIf, emptyBlock)
	c.i32(1)
	c.call(w.refuel)
	c.op(opUnreachable, opEnd)
	return c
}

// bulkChunk is the number of bytes that a bulk memory operation moves between fuel checks.
const bulkChunk = 1 << 16

// Local indices of a bulk helper's parameters: destination, source or fill value, and byte count.
const (
	to = iota
	from
	size
)

// chargeSize emits code that deducts a size-dependent amount of fuel. The amount is the value of local x, shifted
// right by the given number of bits.
func (w *rewriter) chargeSize(c *asm, x uint32, shift int64) {
	c.getGlobal(w.fuel)
	c.get(x)
	c.op(extendU)
	c.i64(shift)
	c.op(i64ShrU, i64Sub)
	c.setGlobal(w.fuel)
}

func (w *rewriter) chargeChunk(c *asm) {
	c.getGlobal(w.fuel)
	c.i64(bulkChunk >> bytesShift)
	c.op(i64Sub)
	c.setGlobal(w.fuel)
	w.appendCheck(c)
}

// skipChunking emits a check that bypasses the chunking loop if a bulk memory operation is small or out of bounds.
// The original instruction then runs in one piece, so an out-of-bounds operation traps before it writes anything, as
// Wasm requires.
func (w *rewriter) skipChunking(c *asm, moves bool, limit int64) {
	c.get(size)
	c.i32(bulkChunk)
	c.op(i32LessEqU, opBrIf, 0)
	beyond := func(start uint32) {
		c.get(start)
		c.op(extendU)
		c.get(size)
		c.op(extendU, i64Add)
	}
	memory := func() {
		c.op(0x3f, 0, extendU)
		c.i64(16)
		c.op(i64Shl)
	}
	beyond(to)
	memory()
	c.op(i64GreaterU, opBrIf, 0)
	if moves {
		beyond(from)
		if limit >= 0 {
			c.i64(limit)
		} else {
			memory()
		}
		c.op(i64GreaterU, opBrIf, 0)
	}
}

// remainder emits the final step of a chunked bulk memory operation, which handles the bytes left after the chunks.
func (w *rewriter) remainder(c *asm, op []byte) {
	w.chargeSize(c, size, bytesShift)
	w.appendCheck(c)
	c.get(to)
	c.get(from)
	c.get(size)
	c.op(op...)
}

// chunked generates a helper function that performs a bulk memory operation in chunks, from low addresses to high.
// The boolean argument says whether the operation has a source offset, which then also advances with each chunk. The
// limit is the size of the source in bytes, or negative if the source is linear memory.
func (w *rewriter) chunked(op []byte, moves bool, limit int64) asm {
	c := asm{0, opBlock, emptyBlock}
	w.skipChunking(&c, moves, limit)
	w.upwards(&c, op, moves)
	c.op(opEnd)
	w.remainder(&c, op)
	return c
}

func (w *rewriter) upwards(c *asm, op []byte, moves bool) {
	c.op(opLoop, emptyBlock)
	w.chargeChunk(c)
	c.get(to)
	c.get(from)
	c.i32(bulkChunk)
	c.op(op...)
	step := func(x uint32, by int32) {
		c.get(x)
		c.i32(by)
		c.op(i32Add)
		c.set(x)
	}
	step(to, bulkChunk)
	if moves {
		step(from, bulkChunk)
	}
	step(size, -bulkChunk)
	repeatWhileLarge(c)
}

// repeatWhileLarge emits the end of a Wasm loop that repeats while more than bulkChunk bytes remain to be processed.
func repeatWhileLarge(c *asm) {
	c.get(size)
	c.i32(bulkChunk)
	c.op(i32GreaterU, opBrIf, 0, opEnd)
}

// chunkedCopy generates the memory.copy helper. It copies backwards if a forward copy could overwrite source bytes
// before reading them.
func (w *rewriter) chunkedCopy() asm {
	op := []byte{opMisc, 0x0a, 0, 0}
	c := asm{0, opBlock, emptyBlock}
	w.skipChunking(&c, true, -1)
	c.get(to)
	c.get(from)
	c.op(i32LessEqU, opIf, emptyBlock)
	w.upwards(&c, op, true)
	c.op(opElse, opLoop, emptyBlock)
	w.chargeChunk(&c)
	last := func(x uint32) {
		c.get(x)
		c.get(size)
		c.op(i32Add)
	}
	c.get(size)
	c.i32(bulkChunk)
	c.op(i32Sub)
	c.set(size)
	last(to)
	last(from)
	c.i32(bulkChunk)
	c.op(op...)
	repeatWhileLarge(&c)
	c.op(opEnd, opEnd)
	w.remainder(&c, op)
	return c
}

// grow generates the helper that replaces memory.grow. The helper charges fuel for each requested page, up to
// MaxPages pages.
func (w *rewriter) grow() asm {
	c := asm{0}
	c.getGlobal(w.fuel)
	c.get(0)
	c.i32(MaxPages)
	c.get(0)
	c.i32(MaxPages)
	c.op(i32LessU, opSelect, extendU)
	c.i64(pageWeight)
	c.op(i64Mul)
	c.i64(growWeight)
	c.op(i64Add, i64Sub)
	c.setGlobal(w.fuel)
	w.appendCheck(&c)
	c.get(0)
	c.op(opMemoryGrow, 0)
	return c
}

// sized generates a helper function that takes a size, charges fuel in proportion to it, and returns the size
// unchanged.
func (w *rewriter) sized(shift int64) asm {
	c := asm{0}
	w.chargeSize(&c, 0, shift)
	w.appendCheck(&c)
	c.get(0)
	return c
}
