package simt

import (
	"math"
	"math/bits"
	"unsafe"

	"idlemesh/gpu/kernel"
)

// maxStages is the largest number of launches that a batch can have.
const maxStages = 4

// A member is one command of a batch, or a part of one. Its layout must match the type in kernels/batch.cl.
type member struct {
	distances [5]uint64 // of Dst, A, B, C and scratch memory from the pointers of the launch
	end       [maxStages]uint32
	args      Args
}

// A stage is one of the launches that a command needs.
type stage struct {
	kernel string
	groups uint64
	// grows is set if the number of work-groups depends on a token's position. The grid is then rounded up to a power of
	// two, so that it rarely changes from one step to the next.
	grows bool
}

// A batch is a run of consecutive, independent commands that share their launches. Their arguments go into a table in
// device memory. A decode step thus takes the same launches for any positions and seeds, and as many for 64 sequences
// as for one. Likewise, an optimizer takes a few launches for all its parameters.
type batch struct {
	stages         [maxStages]stage // with the work-groups of all members
	launch, end    int              // range in Plan.Launches
	first, members int              // range in Plan.table
	buffers        [4]kernel.Buffer // of the first member
	bases          [4]uint64        // pointers of the launches: the locations of those buffers, unless they were shifted
	scratch        uint64           // bytes that the members use

	// quantized is the input of the next matmul, if the last stage quantizes it. The members' scratch memory then starts
	// behind the result.
	quantized      kernel.Operand
	rows, columns  uint32
	quantizedBytes uint64
}

// batched adds the current command to the open batch if it can join that, and otherwise to a new one. The command needs
// the given bytes of scratch memory for itself, and q holds its extra arguments.
func (p *Plan) batched(scratch uint64, q [6]uint32, stages ...stage) {
	p.next.Args.Q = q
	spans := p.spans()
	b := p.openBatch()
	if b == nil || b.stages[0].kernel != stages[0].kernel || b.scratch+scratch > scratchBudget ||
		b.stages[0].groups+stages[0].groups > math.MaxInt32 || !p.canAddress(b) || p.hazards.conflict(&spans) {
		b = p.startBatch(stages)
	}
	p.hazards.add(&spans)
	p.table = append(p.table, member{args: p.next.Args})
	m := &p.table[len(p.table)-1]
	for i := range b.bases {
		m.distances[i] = p.next.Addrs[i] - b.bases[i]
	}
	for i := range stages {
		p.deepen(b.launch+i, p.depthOf(stages[i].kernel))
		b.stages[i].groups += stages[i].groups
		m.end[i] = uint32(b.stages[i].groups) // The cost limits of a list keep later stages below 2^31.
	}
	m.distances[4] = b.scratch
	b.members, b.scratch = b.members+1, b.scratch+ceilDiv(scratch, 16)*16
	p.needScratch(b.scratch)
}

// spans returns the memory that the current command uses.
func (p *Plan) spans() [4]kernel.Span {
	base := p.c.Op
	p.c.Op = p.op
	spans := p.checker.Spans(&p.c)
	p.c.Op = base
	return spans
}

// openBatch returns the batch whose launches end the plan, or nil.
func (p *Plan) openBatch() *batch {
	if n := len(p.batches); n > 0 && p.batches[n-1].end == len(p.Launches) {
		return &p.batches[n-1]
	}
	return nil
}

// canAddress reports whether the current command's operands can be reached from the pointers of b.
func (p *Plan) canAddress(b *batch) bool {
	for i, o := range operands(&p.c) {
		if o.Buffer != b.buffers[i] && (!p.FlatMemory || o.Buffer == 0 || b.buffers[i] == 0) {
			return false
		}
	}
	return true
}

func operands(c *kernel.Command) [4]*kernel.Operand {
	return [4]*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C}
}

func (p *Plan) startBatch(stages []stage) *batch {
	b := batch{launch: len(p.Launches), end: len(p.Launches) + len(stages), first: len(p.table)}
	for i, o := range operands(&p.c) {
		b.buffers[i], b.bases[i] = o.Buffer, p.next.Addrs[i]-o.Offset
	}
	q := p.next.Args.Q
	for i, s := range stages {
		b.stages[i] = stage{kernel: s.kernel, grows: s.grows}
		p.run(s.kernel, s.groups, q[:]...)
	}
	p.hazards.reset()
	p.batches = append(p.batches, b)
	return &p.batches[len(p.batches)-1]
}

// runsAlone reports whether a kernel is MAYBE_BATCHED. The arguments of its commands are the same in every step, so a
// single one need not look them up.
func runsAlone(op kernel.Op) bool {
	return multipliesWeights(op) || op == kernel.Expression || op == kernel.Reduce
}

// tableSize returns the size of the table in bytes.
func (p *Plan) tableSize() uint64 { return uint64(len(p.table)) * uint64(unsafe.Sizeof(member{})) }

// Finish completes the launches for scratch memory of the size that ScratchSize has returned. The backend must copy the
// table to the given offset in that memory before the first launch. The table is valid until the next Reset.
func (p *Plan) Finish(scratchSize uint64) (table []byte, offset uint64) {
	defer p.split()
	offset = scratchSize - p.tableSize()
	used := false
	for i := range p.batches {
		b := &p.batches[i]
		if op := kernel.Op(p.table[b.first].args.Op); b.members == 1 && runsAlone(op) {
			continue
		}
		used = true
		p.finishBatch(b, offset+uint64(b.first)*uint64(unsafe.Sizeof(member{})))
	}
	if !used {
		return nil, 0
	}
	return unsafe.Slice((*byte)(unsafe.Pointer(&p.table[0])), p.tableSize()), offset
}

func (p *Plan) finishBatch(b *batch, table uint64) {
	for i := range b.end - b.launch {
		l, s := &p.Launches[b.launch+i], &b.stages[i]
		l.Groups = s.groups
		if s.grows {
			l.Groups = 1 << bits.Len64(s.groups-1)
		}
		copy(l.Addrs[:], b.bases[:])
		at := b.quantized.Offset
		l.Args = Args{M: uint32(b.members), N: uint32(i), K: b.columns, L: b.rows,
			Q: [6]uint32{uint32(table / 16), uint32(b.quantizedBytes), uint32(at), uint32(at >> 32)}}
	}
}
