package spmd

import (
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
)

// This file loads neighbouring words of the items' structs together. Whole quads come from memory, and shuffles
// separate their fields.

// maxNeighbours bounds the loads in a neighbourhood.
const maxNeighbours = 64

// A neighbourhood holds the loads of words whose positions differ only by constants, and that no jump or label parts.
type neighbourhood struct {
	offsets []int64 // ascending
}

// A member is a load's place in its neighbourhood.
type member struct {
	*neighbourhood
	offset int64
}

// findNeighbours returns the neighbourhood of each load of a word from a shared window, by the load's position.
func findNeighbours(p *ir.Program, assignments []int) map[int]member {
	type key struct {
		window    ir.Window
		root      ir.Reg
		alignment int64
	}
	members, open, sums := map[int]member{}, map[key]*neighbourhood{}, map[ir.Reg]sum{}
	for i, in := range p.Code {
		root := sum{term: in.A}
		if s, isSum := sums[in.A]; isSum {
			root = s
		}
		switch c := p.Registers[in.B]; {
		case in.Op == ir.Jump, in.Op == ir.Label, in.Op == ir.Loop, assignments[in.Dst] > 1 && in.Dst != 0:
			clear(open)
			clear(sums)
		case in.Op == ir.Add && c.IsConst && c.Type == ir.I32:
			sums[in.Dst] = sum{root.term, root.constant + c.Bits}
		case in.Op == ir.Load && in.Size == 4 && !isPrivate(in.Window):
			offset := ir.I32.Signed(root.constant + uint64(in.Imm))
			k := key{in.Window, root.term, offset & 3}
			if open[k] == nil || len(open[k].offsets) == maxNeighbours {
				open[k] = new(neighbourhood)
			}
			at, _ := slices.BinarySearch(open[k].offsets, offset)
			open[k].offsets = slices.Insert(open[k].offsets, at, offset)
			members[i] = member{open[k], offset}
		}
	}
	return members
}

// chunk divides the neighbourhood into chunks of some bytes. It returns the offset of the one that has the member, and
// whether that has another too.
func (m member) chunk(size int64) (start int64, isShared bool) {
	start = m.offsets[0]
	for _, offset := range m.offsets {
		switch {
		case offset < start+size:
			isShared = isShared || offset != start
		case offset <= m.offset:
			start, isShared = offset, false
		}
	}
	return start, isShared
}

// A chunkKey names the words of a neighbourhood from an offset on.
type chunkKey struct {
	*neighbourhood
	start, size int64
}

// loadField emits a load of a word as part of its chunk, if that is cheaper than loading the lanes one by one.
func (b *body) loadField(i int, in ir.Instr, position value) (word ir.Reg, ok bool) {
	m, isMember := b.flow.neighbours[i]
	if !isMember || i >= b.speculatesBefore { // A chunk has words that no check covers, so it needs a guard.
		return 0, false
	}
	isLinear := position.base != 0
	isDense := isLinear && position.stride > 4 && position.stride <= QuadSize && position.stride%4 == 0
	size := int64(QuadSize)
	if isDense {
		size = position.stride
	}
	start, isShared := m.chunk(size)
	if !isDense && (!isShared || isLinear && position.stride <= QuadSize) {
		return 0, false
	}
	key := chunkKey{m.neighbourhood, start, size}
	if b.chunks[key] == nil {
		distance := uint64(int64(in.Imm) + start - m.offset)
		if isLinear {
			first := value{base: b.with(ir.Add, position.base, distance), stride: position.stride}
			b.chunks[key] = b.loadLinearChunks(in.Window, first, uint32(size))
		} else {
			b.chunks[key] = b.gatherChunks(in.Window, b.applyWith(ir.Add, position.vector, distance))
		}
	}
	return b.chunks[key][(m.offset-start)/4], true
}

// loadLinearChunks returns the words of the chunks that start at a linear position.
func (b *body) loadLinearChunks(w ir.Window, first value, size uint32) []ir.Reg {
	b.guard(b.ifNotLinear, b.allAtMost(first, uint64(size), b.sizeOf(w)))
	return b.loadWords(size/4, func(quad, part uint32) ir.Instr {
		return ir.Instr{Window: w, A: first.base, Imm: quadOffset(uint32(first.stride), quad, part)}
	})
}

// gatherChunks returns the words of the quads that start at some positions.
func (b *body) gatherChunks(w ir.Window, positions vector) []ir.Reg {
	positions = b.safePositions(value{vector: positions})
	room := b.roomFor(QuadSize, b.sizeOf(w))
	isInside := b.comparison(ir.LessU, positions, b.splat(room))
	b.guard(b.ifNotLinear, b.isEmpty(b.apply(AndNot, vector{b.all}, isInside.mask)[0]))
	at := b.spill(0, positions)
	return b.loadWords(4, func(quad, part uint32) ir.Instr {
		return ir.Instr{Window: w, A: b.frameLoad(ir.I32, b.word(0), at+4*(4*quad+part))}
	})
}

// quadOffset returns where a part of the four elements of some quad's lanes begins. An element of up to a quad has
// neither gaps nor parts of its own, and a larger one gives its first quad.
func quadOffset(stride, quad, part uint32) uint32 {
	return 4*stride*quad + max(stride, QuadSize)*part
}

// loadWords returns a vector for each of the 2 to 4 words of the items' elements. The elements of four items fill as
// many quads as each has words, and the function describes the access to each of those.
func (g *gang) loadWords(words uint32, access func(quad, part uint32) ir.Instr) []ir.Reg {
	parts := make([]ir.Reg, words)
	for part := range words {
		for quad := range g.lanes / 4 {
			in := access(quad, part)
			in.Op, in.Size, in.Lane, in.B = LoadQuad, QuadSize, uint8(quad), parts[part]
			parts[part] = g.define(ir.I32, true, in)
		}
	}
	return g.deinterleave(parts)
}

// storeWords is the inverse of loadWords.
func (g *gang) storeWords(words []ir.Reg, access func(quad, part uint32) ir.Instr) {
	parts := g.interleave(words)
	for quad := range g.lanes / 4 {
		for part, r := range parts {
			in := access(quad, uint32(part))
			in.Op, in.Size, in.Lane, in.B = StoreQuad, QuadSize, uint8(quad), r
			g.emit(in)
		}
	}
}

// shuffle returns the lanes i and j of each quad of x, followed by the lanes k and l of that of y.
func (e *emitter) shuffle(x, y ir.Reg, i, j, k, l uint32) ir.Reg {
	return e.compute(ir.I32, true, ir.Instr{Op: Shuffle, A: x, B: y, Imm: i | j<<2 | k<<4 | l<<6})
}

func (e *emitter) zip(half uint8, x, y ir.Reg) ir.Reg {
	return e.compute(ir.I32, true, ir.Instr{Op: Zip, A: x, B: y, Lane: half})
}

// deinterleave turns quads such as xyzx yzxy zxyz into xxxx yyyy zzzz.
func (e *emitter) deinterleave(v []ir.Reg) []ir.Reg {
	switch len(v) {
	case 2:
		return []ir.Reg{e.shuffle(v[0], v[1], 0, 2, 0, 2), e.shuffle(v[0], v[1], 1, 3, 1, 3)}
	case 3:
		yz, xy := e.shuffle(v[0], v[1], 1, 2, 0, 1), e.shuffle(v[1], v[2], 2, 3, 1, 2)
		return []ir.Reg{e.shuffle(v[0], xy, 0, 3, 0, 2), e.shuffle(yz, xy, 0, 2, 1, 3), e.shuffle(yz, v[2], 1, 3, 0, 3)}
	}
	for range 2 {
		v = []ir.Reg{e.zip(0, v[0], v[2]), e.zip(1, v[0], v[2]), e.zip(0, v[1], v[3]), e.zip(1, v[1], v[3])}
	}
	return v
}

// interleave is the inverse of deinterleave.
func (e *emitter) interleave(v []ir.Reg) []ir.Reg {
	switch len(v) {
	case 2:
		return []ir.Reg{e.zip(0, v[0], v[1]), e.zip(1, v[0], v[1])}
	case 3:
		xy, yz, zx := e.shuffle(v[0], v[1], 0, 2, 0, 2), e.shuffle(v[1], v[2], 1, 3, 1, 3), e.shuffle(v[2], v[0], 0, 2, 1, 3)
		return []ir.Reg{e.shuffle(xy, zx, 0, 2, 0, 2), e.shuffle(yz, xy, 0, 2, 1, 3), e.shuffle(zx, yz, 1, 3, 1, 3)}
	}
	return e.deinterleave(v) // A transposition is its own inverse.
}
