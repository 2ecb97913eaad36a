package wasmbin

// This file makes NaN results deterministic. The bit pattern of a NaN that arithmetic produces depends on the CPU, so
// the rewritten module replaces it with a canonical NaN. Doing so after every operation would double the time of a
// loop. A result is therefore canonicalised only where its bits become observable: where it is stored, passed on or
// reinterpreted. Values that do not come from arithmetic keep their bits, because programs may use NaN boxing.

// A shape is the float type or lane layout that an instruction operates on.
type shape uint8

const (
	noFloat shape = iota
	f32
	f64
	f32x4
	f64x2
)

// A use describes how an instruction handles floats. The first field is the float type of the operands, and is set
// only if the instruction cannot expose their NaN bits. The second is the float type of the result, and is set only
// if the result may be a NaN with CPU-dependent bits.
type use struct{ takes, makes shape }

type useSpan struct {
	from, to byte
	use
}

func uses(spans []useSpan) (t [256]use) {
	for _, s := range spans {
		for c := int(s.from); c <= int(s.to); c++ {
			t[c] = s.use
		}
	}
	return t
}

var (
	plainUses = uses([]useSpan{
		{0x5b, 0x60, use{f32, noFloat}}, // comparisons
		{0x61, 0x66, use{f64, noFloat}},
		{0x8d, 0x97, use{f32, f32}}, // float arithmetic from ceil to max, excluding abs, neg and copysign
		{0x9b, 0xa5, use{f64, f64}},
		{0xa8, 0xa9, use{f32, noFloat}}, // float-to-integer truncations
		{0xaa, 0xab, use{f64, noFloat}},
		{0xae, 0xaf, use{f32, noFloat}},
		{0xb0, 0xb1, use{f64, noFloat}},
		{0xb6, 0xb6, use{f64, f32}},
		{0xbb, 0xbb, use{f32, f64}},
	})
	miscUses = uses([]useSpan{
		{0x00, 0x01, use{f32, noFloat}},
		{0x02, 0x03, use{f64, noFloat}},
		{0x04, 0x05, use{f32, noFloat}},
		{0x06, 0x07, use{f64, noFloat}},
	})
	vectorUses = uses([]useSpan{
		{0x41, 0x46, use{f32x4, noFloat}}, // comparisons
		{0x47, 0x4c, use{f64x2, noFloat}},
		{0x5e, 0x5e, use{f64x2, f32x4}}, // demote
		{0x5f, 0x5f, use{f32x4, f64x2}}, // promote
		{0x67, 0x6a, use{f32x4, f32x4}}, // f32x4 rounding: ceil, floor, trunc and nearest
		{0x74, 0x75, use{f64x2, f64x2}},
		{0x7a, 0x7a, use{f64x2, f64x2}},
		{0x94, 0x94, use{f64x2, f64x2}},
		{0xe3, 0xe9, use{f32x4, f32x4}}, // f32x4 arithmetic from sqrt to max, excluding pmin and pmax
		{0xef, 0xf5, use{f64x2, f64x2}},
		{0xf8, 0xf9, use{f32x4, noFloat}},
		{0xfc, 0xfd, use{f64x2, noFloat}},
	})
)

func floatUse(code uint32) use {
	switch code >> 8 {
	case 0:
		return plainUses[code]
	case opMisc:
		return miscUses[code&0xff]
	}
	return vectorUses[code&0xff]
}

func floatResult(code uint32) shape { return floatUse(code).makes }

// A value is an entry on the NaN analysis's simulated operand stack. A non-negative value identifies the producing
// instruction, as an index into nans.sites. The negative values are the constants below.
type value int32

const (
	opaque value = -1 // a value whose bits must be preserved, even if it is a NaN
	nonNaN value = -2 // a float that is known not to be a NaN
)

// A site is an instruction whose result may need NaN canonicalisation: float arithmetic, or a read of a local.
type site struct {
	at     int   // byte offset of the instruction in the original module
	read   int32 // index of the Wasm local that the instruction reads, or -1
	set    int32 // index of the Wasm local that stores the instruction's result, or -1
	shape  shape // float type or vector lane layout of the instruction's result
	weight int32 // estimated execution frequency, from the loop depth
	// During analysis, this flag means that the program may observe the value's bits. After the analysis, it means
	// that the value must be canonicalised at this instruction.
	seen bool
}

// A localUse holds the results of the NaN analysis for one local variable of a Wasm function.
type localUse struct {
	float bool  // whether the local has a float or vector type and is not a parameter
	mixed bool  // whether the local also receives values other than arithmetic results of one float type
	shape shape // float type or vector lane layout of the arithmetic results stored in the local
	sets  int32 // number of writes to the local, weighted by loop depth
	seen  int32 // number of reads that may expose a NaN's bits, weighted by loop depth
	lazy  bool  // whether NaNs are canonicalised when the local is read, not when it is written
}

// nans is the NaN analysis state of one function.
type nans struct {
	stack  []value
	sites  []site
	locals []localUse
	weight []int32 // execution frequency estimate of each open block
	next   int     // index in sites of the next instruction that the rewriter will reach
}

// analyse finds the instructions in function f whose NaN results must be canonicalised. The reader must be positioned
// just after the declarations of f's locals, and is returned to that position.
func (w *rewriter) analyse(f *function, sig signature) {
	w.stack, w.sites, w.next = w.stack[:0], w.sites[:0], 0
	if !f.floats {
		return
	}
	body := w.at
	w.nans.locals = append(w.nans.locals[:0], make([]localUse, w.used[locals])...)
	w.floatLocals(f, int(sig.params))
	w.frames, w.weight = w.frames[:0], w.weight[:0]
	w.openFrame(frame{code: opBlock, results: sig.results})
	for w.err == nil && len(w.frames) > 0 {
		w.follow(w.instr())
	}
	w.decide()
	w.at = body
}

func (w *rewriter) floatLocals(f *function, params int) {
	r := reader{b: w.b, at: f.at, end: f.end}
	local := params
	for range r.u32() {
		n := int(r.u32())
		if typ := r.u8(); typ == 0x7b || typ == 0x7c || typ == 0x7d {
			for i := range n {
				w.nans.locals[local+i].float = true
			}
		}
		local += n
	}
}

// maxWeight caps the estimated execution frequency of an instruction. It is reached inside six nested loops.
const maxWeight = 1 << 18

// openFrame starts a Wasm block in the NaN analysis. A loop is assumed to run 8 times as often as its parent block.
func (w *rewriter) openFrame(f frame) {
	weight := int32(1)
	if n := len(w.weight); n > 0 {
		weight = w.weight[n-1]
	}
	if f.code == opLoop && weight < maxWeight {
		weight *= 8
	}
	f.base = int32(len(w.stack))
	for range f.params {
		w.stack = append(w.stack, opaque)
	}
	w.frames, w.weight = append(w.frames, f), append(w.weight, weight)
}

// follow applies an instruction to the abstract operand stack.
func (w *rewriter) follow(in instr) {
	switch in.code {
	case opBlock, opLoop, opIf:
		f := frame{code: byte(in.code)}
		switch {
		case in.block == oneType:
			f.results = 1
		case in.block >= 0:
			f.params, f.results = w.types[in.block].params, w.types[in.block].results
		}
		w.observe(int(f.params) - in.stackEffect)
		w.openFrame(f)
	case opElse:
		w.flowOut(len(w.frames) - 1)
		f := w.top()
		w.resetStack(f, f.params)
	case opEnd:
		w.flowOut(len(w.frames) - 1)
		f := *w.top()
		w.frames, w.weight = w.frames[:len(w.frames)-1], w.weight[:len(w.weight)-1]
		w.resetStack(&f, f.results)
	case opBr, opBrIf:
		w.observe(-in.stackEffect)
		w.flowOut(len(w.frames) - 1 - int(in.x))
	case opBrTable:
		w.observe(-in.stackEffect)
		for _, x := range in.targets {
			w.flowOut(len(w.frames) - 1 - int(x))
		}
	case opReturn:
		w.flowOut(0)
	case opCall:
		w.callOf(w.types[w.funcs[in.x]])
	case opIndirect:
		w.observe(1)
		w.callOf(w.types[in.x])
	case opLocalGet:
		w.stack = append(w.stack, w.getLocal(in))
	case opLocalSet, opLocalTee:
		w.setLocal(in)
		if in.code == opLocalTee {
			w.stack = append(w.stack, w.getLocal(in))
		}
	case opDrop:
		w.take()
	default:
		w.plain(in)
	}
}
