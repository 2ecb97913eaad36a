package wasmbin

import (
	"encoding/binary"
	"math"
)

// take pops a value from the simulated operand stack, without marking the value's NaN bit pattern as observable.
func (w *rewriter) take() value {
	base := 0
	if len(w.frames) > 0 {
		base = int(w.top().base)
	}
	last := len(w.stack) - 1
	if last < base { // The operand stack underflows only in unreachable code.
		return opaque
	}
	v := w.stack[last]
	w.stack = w.stack[:last]
	return v
}

// observe pops n values for an instruction that can reveal their NaN bit patterns, and marks the values for
// canonicalisation.
func (w *rewriter) observe(n int) {
	for range n {
		w.markObserved(w.take())
	}
}

func (w *rewriter) markObserved(v value) {
	if v >= 0 {
		w.sites[v].seen = true
	}
}

// flowOut handles a branch to a block's label. The analysis does not follow values across branches, so it
// conservatively assumes that their NaN bits can be observed.
func (w *rewriter) flowOut(block int) {
	f := &w.frames[block]
	n := int(f.results)
	if f.code == opLoop {
		n = int(f.params)
	}
	for i := max(len(w.stack)-n, int(w.top().base)); i < len(w.stack); i++ {
		w.markObserved(w.stack[i])
	}
}

// resetStack replaces the operands of block f with n values that need no NaN canonicalisation.
func (w *rewriter) resetStack(f *frame, n uint16) {
	w.stack = w.stack[:min(int(f.base), len(w.stack))]
	for range n {
		w.stack = append(w.stack, opaque)
	}
}

func (w *rewriter) callOf(t signature) {
	w.observe(int(t.params))
	for range t.results {
		w.stack = append(w.stack, opaque)
	}
}

func (w *rewriter) site(s site) value {
	s.weight = w.weight[len(w.weight)-1]
	w.sites = append(w.sites, s)
	return value(len(w.sites) - 1)
}

func (w *rewriter) getLocal(in instr) value {
	if !w.nans.locals[in.x].float {
		return opaque
	}
	return w.site(site{at: in.at, read: int32(in.x), set: -1})
}

func (w *rewriter) setLocal(in instr) {
	v, l := w.take(), &w.nans.locals[in.x]
	l.sets += w.weight[len(w.weight)-1]
	switch {
	case v == nonNaN:
	case v < 0 || w.sites[v].read >= 0:
		l.mixed = true
	case l.shape != noFloat && l.shape != w.sites[v].shape:
		l.mixed = true
	default:
		l.shape = w.sites[v].shape
	}
	if v >= 0 {
		w.sites[v].set = int32(in.x)
	}
}

// plain updates the NaN analysis for an ordinary instruction, which pops its operands and pushes at most one result.
func (w *rewriter) plain(in instr) {
	u := floatUse(in.code)
	made := resultCount(in)
	for range made - in.stackEffect {
		v := w.take()
		if u.takes == noFloat || !w.takesAs(v, u.takes) {
			w.markObserved(v)
		}
	}
	switch {
	case made == 0:
	case u.makes != noFloat:
		w.stack = append(w.stack, w.site(site{at: in.at, read: -1, set: -1, shape: u.makes}))
	case w.yieldsNonNaN(in):
		w.stack = append(w.stack, nonNaN)
	default:
		w.stack = append(w.stack, opaque)
	}
}

// takesAs reports whether float arithmetic of the given shape can use v without exposing NaN bits. For vectors, v
// must have been produced with the same lane layout. For scalars, Wasm's type system already guarantees a match.
func (w *rewriter) takesAs(v value, s shape) bool {
	if v < 0 || s == f32 || s == f64 {
		return true
	}
	if read := w.sites[v].read; read >= 0 {
		l := &w.nans.locals[read]
		if l.shape == noFloat { // The local's float type is still unknown if the first write comes later in the code.
			l.shape = s
		}
		return l.shape == s
	}
	return w.sites[v].shape == s
}

// yieldsNonNaN reports whether an instruction yields a float that cannot be a NaN.
func (w *rewriter) yieldsNonNaN(in instr) bool {
	switch {
	case in.code == 0x43:
		v := math.Float32frombits(binary.LittleEndian.Uint32(w.b[w.at-4:]))
		return v == v
	case in.code == 0x44:
		v := math.Float64frombits(binary.LittleEndian.Uint64(w.b[w.at-8:]))
		return v == v
	case in.code == opVectorConst:
		return noNaN(w.b[w.at-16 : w.at])
	}
	return in.code >= 0xb2 && in.code <= 0xb5 || in.code >= 0xb7 && in.code <= 0xba // conversions from integers
}

// noNaN reports whether vector v has no NaN lane, whether read as f32x4 or as f64x2.
func noNaN(v []byte) bool {
	for i := 0; i < 16; i += 4 {
		if x := math.Float32frombits(binary.LittleEndian.Uint32(v[i:])); x != x {
			return false
		}
	}
	a, b := math.Float64frombits(binary.LittleEndian.Uint64(v)), math.Float64frombits(binary.LittleEndian.Uint64(v[8:]))
	return a == a && b == b
}

// resultCount returns the number of values that an instruction pushes. It does not handle control or local
// instructions.
func resultCount(in instr) int {
	switch c := in.code; {
	// unreachable, nop, global.set, table.set and memory stores
	case c == opUnreachable, c == 0x01, c == 0x24, c == 0x26, c >= 0x36 && c <= 0x3e:
		return 0
	case c >= opMemoryInit && c <= opTableCopy, c == opTableFill:
		return 0
	case c == opVector<<8|0x0b, c >= opVector<<8|0x58 && c <= opVector<<8|0x5b: // vector stores
		return 0
	}
	return 1
}

// decide chooses, for each local, whether its NaNs are canonicalised when the local is written or when it is read. It
// then marks the instructions after which canonicalisation code must be inserted.
func (w *rewriter) decide() {
	all := w.nans.locals
	for _, s := range w.sites {
		if s.read >= 0 && (s.seen || s.set >= 0) {
			all[s.read].seen += s.weight
		}
	}
	for i := range all {
		l := &all[i]
		l.lazy = l.float && l.shape != noFloat && !l.mixed && l.seen <= l.sets
	}
	for i := range w.sites {
		s := &w.sites[i]
		switch {
		case s.read >= 0:
			s.seen = all[s.read].lazy && (s.seen || s.set >= 0)
			s.shape = all[s.read].shape
		case s.set >= 0:
			s.seen = s.seen || !all[s.set].lazy
		}
	}
}

// needsCanonical reports whether the result of the instruction at the given offset must be canonicalised, and returns
// the result's shape. Calls must come in increasing order of offset.
func (w *rewriter) needsCanonical(at int) (shape, bool) {
	for w.next < len(w.sites) && w.sites[w.next].at < at {
		w.next++
	}
	if w.next == len(w.sites) || w.sites[w.next].at != at {
		return noFloat, false
	}
	s := &w.sites[w.next]
	return s.shape, s.seen
}

// canonical holds, for each float type, the canonical NaN and the instructions that substitute it for any other NaN.
// They detect a NaN by comparing the value with itself.
var canonical = [...]struct {
	typ   byte
	nan   string
	equal []byte
	pick  []byte
}{
	f32: {0x7d, "\x43\x00\x00\xc0\x7f", []byte{0x5b}, []byte{opSelect}},
	f64: {0x7c, "\x44\x00\x00\x00\x00\x00\x00\xf8\x7f", []byte{0x61}, []byte{opSelect}},
	f32x4: {
		0x7b, "\xfd\x0c\x00\x00\xc0\x7f\x00\x00\xc0\x7f\x00\x00\xc0\x7f\x00\x00\xc0\x7f", []byte{opVector, 0x41},
		[]byte{opVector, 0x52},
	},
	f64x2: {
		0x7b, "\xfd\x0c\x00\x00\x00\x00\x00\x00\xf8\x7f\x00\x00\x00\x00\x00\x00\xf8\x7f", []byte{opVector, 0x47},
		[]byte{opVector, 0x52},
	},
}

// canonicalise emits code that replaces a NaN on top of the stack with the canonical NaN.
func canonicalise(out *asm, s shape, extra *extraLocals) {
	c := &canonical[s]
	x := extra.scratch(c.typ)
	out.tee(x)
	out.op([]byte(c.nan)...)
	out.get(x)
	out.get(x)
	out.op(c.equal...)
	out.op(c.pick...)
}
