package wasmbin

// This file merges data segments that are separated by small gaps, which halves the startup time without changing the
// initial memory. Compilers emit thousands of segments to avoid storing the zeros between them, and the runtime
// evaluates each segment's offset expression on every instantiation.

// maxZeros is the largest gap in bytes that is filled with zeros to merge two segments.
const maxZeros = 256

// newDatas returns the data section with nearby segments merged. It never merges segments if the zero padding between
// them would overwrite an earlier segment. It leaves the section unchanged if the module can refer to segments by
// index, or if any segment is passive or has a non-constant offset.
func (w *rewriter) newDatas() []byte {
	p := w.info.sections[11]
	whole := w.b[p.at:p.end]
	if w.counted {
		return whole
	}
	j := joiner{zeros: len(whole)}
	for n := w.reopen(11); n > 0 && w.err == nil; n-- {
		if w.u32() != 0 || w.u8() != 0x41 {
			return whole
		}
		at := uint32(w.signed(32))
		if w.u8() != opEnd {
			return whole
		}
		j.add(at, w.bytes(w.u32(), "data segment"))
	}
	if w.err != nil || j.n == 0 {
		return whole
	}
	return append(appendU32(nil, j.n), j.finish()...)
}

// A joiner merges data segments and encodes the result.
type joiner struct {
	out  []byte
	n    uint32
	at   uint32 // memory offset of the segment being built
	data []byte

	runs  []run // memory address ranges initialised so far; the last range is still growing
	zeros int   // number of zero bytes that may still be added as padding
}

// A run is an address range that covers nearby segments and the small gaps between them.
type run struct{ low, high uint64 }

// maxRuns limits how many separate address ranges the merger tracks. Once the limit is reached, further segments are
// not merged.
const maxRuns = 16

func (j *joiner) add(at uint32, data []byte) {
	end := uint64(j.at) + uint64(len(j.data))
	switch {
	case j.n > 0 && uint64(at) >= end && j.canPad(end, uint64(at)):
		j.zeros -= int(uint64(at) - end)
		j.data = append(append(j.data, make([]byte, uint64(at)-end)...), data...)
	default:
		j.flush()
		j.at, j.data = at, append(j.data[:0], data...)
		j.n++
	}
	j.note(uint64(at), uint64(at)+uint64(len(data)))
}

// canPad reports whether the gap between two addresses can be filled with zeros. The gap must be small and must not
// overlap an earlier segment.
func (j *joiner) canPad(end, at uint64) bool {
	if at-end > maxZeros || int(at-end) > j.zeros || len(j.runs) > maxRuns {
		return false
	}
	for _, r := range j.runs[:len(j.runs)-1] {
		if end < r.high && r.low < at {
			return false
		}
	}
	return true
}

// note records that the addresses [low, high) are initialised, by extending the current address range or starting a
// new one.
func (j *joiner) note(low, high uint64) {
	if n := len(j.runs); n > 0 && low >= j.runs[n-1].high && low-j.runs[n-1].high <= maxZeros {
		j.runs[n-1].high = high
	} else if n <= maxRuns {
		j.runs = append(j.runs, run{low, high})
	}
}

func (j *joiner) flush() {
	if j.n == 0 {
		return
	}
	c := asm(append(j.out, 0))
	c.i32(int32(j.at))
	c.op(opEnd)
	j.out = append(appendU32(c, uint32(len(j.data))), j.data...)
}

func (j *joiner) finish() []byte {
	j.flush()
	return j.out
}
