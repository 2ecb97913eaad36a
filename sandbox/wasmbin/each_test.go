package wasmbin

import "testing"

// countEach instruments a module to charge each instruction individually. It is the reference for Rewrite, which must
// reach the same total with fewer charges.
func countEach(t *testing.T, b []byte) []byte {
	t.Helper()
	s := scan{info: &scanInfo{start: -1}}
	if err := s.run(b, Rules{}); err != nil {
		t.Fatal(err)
	}
	w := newRewriter(&s)
	var bodies []byte
	for i := range w.info.functions {
		body := w.eachOf(i)
		bodies = append(appendU32(bodies, uint32(len(body))), body...)
	}
	return w.module(w.withHelpers(len(w.info.functions), bodies))
}

func (w *rewriter) eachOf(function int) (out asm) {
	begin := w.info.functions[function].at
	w.walk(function, func(in instr, _ int) {
		if len(out) == 0 {
			out = append(out, w.b[begin:in.at]...)
		}
		w.spend(&out, in.fuel())
		switch in.code {
		case opCall:
			out.call(w.index(in.x))
		case opMemoryGrow, opMemoryFill, opMemoryCopy:
			out.call(w.helper(bulkHelpers[in.code], 0))
		default:
			out.op(w.b[in.at:w.at]...)
		}
	})
	return out
}

// walk calls f for each instruction of a function, with the number of open blocks.
func (w *rewriter) walk(function int, f func(in instr, open int)) {
	p := w.info.functions[function].byteRange
	w.at, w.end, w.used = p.at, p.end, [costs]int{}
	w.localGroups(int(w.scan.types[w.funcs[int(w.imports)+function]].params))
	w.frames = append(w.frames[:0], frame{})
	for w.err == nil && len(w.frames) > 0 {
		in := w.instr()
		f(in, len(w.frames))
		switch in.code {
		case opBlock, opLoop, opIf:
			w.frames = append(w.frames, frame{})
		case opEnd:
			w.frames = w.frames[:len(w.frames)-1]
		}
	}
}
