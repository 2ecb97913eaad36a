package wasmbin

// SplitCode separates from a result of Rewrite what its machine code does not depend on, so that modules which differ
// only there share that code. It drops all custom sections but the names. It also takes out the data, unless the module
// could tell. Whoever instantiates the result must write the segments in their order, before any function runs.
func SplitCode(b []byte) (code []byte, data []Segment) {
	const customID, memoryID, dataID, dataCountID, pageSize = 0, 5, 11, 12, 64 << 10
	code = append(make([]byte, 0, len(b)), header...)
	var memory uint64
	isCounted := false
	for r := (reader{b: b, at: len(header), end: len(b)}); r.left() > 0; {
		start := r.at
		id := r.u8()
		body := r.bytes(r.u32(), "section")
		section := reader{b: body, end: len(body)}
		switch id {
		case customID:
			if string(section.bytes(section.u32(), "name")) != "name" {
				continue
			}
		case memoryID:
			section.u32() // There is at most one memory.
			section.u8()
			memory = uint64(section.u32()) * pageSize
		case dataCountID:
			isCounted = true
		case dataID:
			if segments, ok := plainSegments(&section, memory); ok && !isCounted {
				data = segments
				continue
			}
		}
		code = append(code, b[start:r.at]...)
	}
	return code, data
}

// plainSegments reads a data section. It reports whether each segment has a constant address, and fits in the memory.
func plainSegments(r *reader, memory uint64) (all []Segment, ok bool) {
	const active, i32Const = 0, 0x41
	for range r.u32() {
		if r.u32() != active || r.u8() != i32Const {
			return nil, false
		}
		address := uint32(r.signed(32))
		if r.u8() != opEnd {
			return nil, false
		}
		s := Segment{Address: address, Data: r.bytes(r.u32(), "data segment")}
		if uint64(s.Address)+uint64(len(s.Data)) > memory {
			return nil, false
		}
		all = append(all, s)
	}
	return all, r.err == nil && memory > 0
}
