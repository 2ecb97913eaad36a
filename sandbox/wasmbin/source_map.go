package wasmbin

import (
	"bytes"
	"sort"
	"strings"
)

const dwarfPrefix = ".debug_"

// DWARF returns a module's DWARF sections by name, such as ".debug_line". It does not validate the module.
func DWARF(b []byte) map[string][]byte {
	if !bytes.HasPrefix(b, []byte(header)) {
		return nil
	}
	found := map[string][]byte{}
	r := reader{b: b, at: len(header), end: len(b)}
	for r.err == nil && r.left() > 0 {
		id := r.u8()
		body := r.bytes(r.u32(), "section")
		if id != 0 {
			continue
		}
		custom := reader{b: body, end: len(body)}
		if name := string(custom.bytes(custom.u32(), "name")); strings.HasPrefix(name, dwarfPrefix) {
			found[name] = body[custom.at:]
		}
	}
	return found
}

// AppendCustom appends a custom section to a module.
func AppendCustom(module []byte, name string, content []byte) []byte {
	return appendSection(module, 0, append(appendName(nil, name), content...))
}

// A SourceMap leads from the code that Rewrite returns to the original instructions. Like addresses in DWARF, its
// offsets count from the start of the code section's contents.
type SourceMap struct{ positions []position }

type position struct{ rewritten, original int }

// NewSourceMap returns the map for Rewrite(b, r).
func NewSourceMap(b []byte, r Rules) (SourceMap, error) {
	s := scan{info: &scanInfo{start: -1}}
	if err := s.run(b, r); err != nil {
		return SourceMap{}, err
	}
	w := newRewriter(&s)
	w.sources = &sourceMapper{}
	w.newCode()
	if s.err != nil {
		return SourceMap{}, s.err
	}
	count := appendU32(nil, uint32(len(s.info.functions)+len(w.helpers.list)))
	positions := w.sources.positions
	for i := range positions {
		positions[i].rewritten += len(count)
		positions[i].original -= s.info.sections[10].at
	}
	return SourceMap{positions}, nil
}

// Original returns the offset of the instruction that a rewritten one stems from. It returns false within the
// functions that Rewrite adds.
func (m SourceMap) Original(offset int) (int, bool) {
	p := m.positions
	if len(p) == 0 || offset < p[0].rewritten || offset > p[len(p)-1].rewritten {
		return 0, false
	}
	next := sort.Search(len(p), func(i int) bool { return p[i].rewritten > offset })
	return p[next-1].original, true
}

// A sourceMapper follows each instruction through the rewriter's buffers. Its methods do nothing on a nil receiver.
type sourceMapper struct {
	positions []position
	first     int // index of the current function's first position
	moved     int // number of positions already shifted for the inserted fuel charges
}

// instruction records where an instruction begins in the function's code without fuel charges.
func (m *sourceMapper) instruction(in instr, at int) {
	if m != nil {
		m.positions = append(m.positions, position{rewritten: at, original: in.at})
	}
}

// move shifts the instructions before end that have not been shifted yet.
func (m *sourceMapper) move(end, by int) {
	for m != nil && m.moved < len(m.positions) && m.positions[m.moved].rewritten < end {
		m.positions[m.moved].rewritten += by
		m.moved++
	}
}

// endFunction records where the function's body begins. The added prologue counts as part of the first instruction.
func (m *sourceMapper) endFunction(at int) {
	if m == nil || m.first == len(m.positions) {
		return
	}
	m.positions[m.first].rewritten = 0
	for ; m.first < len(m.positions); m.first++ {
		m.positions[m.first].rewritten += at
	}
}
