package native

import (
	"runtime"
	"slices"
	"time"
	"unsafe"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/spmd"
)

// maxFrames bounds the bytes in the frames of a runner that has more than one variant.
const maxFrames = 256 << 10

// A compiledRunner runs a kernel's machine code.
type compiledRunner struct {
	kernel   *Kernel
	variants []*variantRunner
	size     int // of their frames, in bytes
}

// A variantRunner has the frames of one variant.
type variantRunner struct {
	*variant
	scalarFrame, vectorFrame frame
	state                    *spmd.State // in vectorFrame
	chooser                  chooser
}

// Run implements Runner.
func (r *compiledRunner) Run(b ir.Batch) {
	v := r.variantFor(&b)
	if v.scalar.code == nil {
		ir.NewInterpreter(r.kernel.Program).Run(b)
		return
	}
	// A frame holds plain addresses, so the memory must be on the heap, where it does not move.
	var pinner runtime.Pinner
	defer pinner.Unpin()
	pinner.Pin(unsafe.SliceData(b.Rows))
	for _, input := range b.Inputs {
		pinner.Pin(unsafe.SliceData(input))
	}
	pinner.Pin(unsafe.SliceData(b.Cells))
	v.bind(r.kernel.Program, &b)
	v.run(&b)
	runtime.KeepAlive(r.kernel)
}

func (r *compiledRunner) variantFor(b *ir.Batch) *variantRunner {
	if i := slices.IndexFunc(r.variants, func(v *variantRunner) bool { return v.serves(b) }); i >= 0 {
		return r.variants[i]
	}
	v := &variantRunner{variant: r.kernel.variantFor(b), chooser: newChooser()}
	size := len(v.scalar.frame) + len(v.vector.frame)
	if r.size+size > maxFrames {
		r.variants, r.size = nil, 0
	}
	r.size += size
	v.scalarFrame = newFrame(v.scalar)
	if v.vector.code != nil {
		v.vectorFrame = newFrame(v.vector)
		v.state = (*spmd.State)(unsafe.Pointer(&v.vectorFrame[v.vector.stack/8]))
	}
	r.variants = append(r.variants, v)
	return v
}

// bind puts into the frames what all items of a batch share.
func (v *variantRunner) bind(p *ir.Program, b *ir.Batch) {
	v.scalarFrame.bind(p, b)
	if v.state == nil {
		return
	}
	v.vectorFrame.bind(p, b)
	v.state.Sizes[ir.Constants] = uint32(len(p.Constants))
	for i := range p.Inputs {
		v.state.Sizes[int(ir.Inputs)+i] = uint32(len(b.Inputs[i]))
	}
}

// entryFuel is the most that the items of one call of machine code may use in a lane, unless that is a single item. It
// takes about ten milliseconds, which is how long a stop or the garbage collector may have to wait for a thread.
const entryFuel = 1 << 25

// A progress counts the items of a batch that have run.
type progress struct {
	*ir.Batch
	done      uint32
	groupFuel uint64 // the most that an item of the current group has used
	limit     uint64
	perEntry  uint32 // the number of items in a lane that one call of machine code may run
}

// leftInGroup returns how many items are left in the current group.
func (p *progress) leftInGroup() uint32 {
	return min(p.Items-p.done, ir.GroupItems-p.done%ir.GroupItems)
}

// advance counts some more items of the current group, which have used at most some fuel.
func (p *progress) advance(items uint32, fuel uint64) {
	endsGroup := items > 0 && items == p.leftInGroup()
	p.done, p.groupFuel = p.done+items, max(p.groupFuel, fuel)
	if endsGroup {
		p.Report.Fuel += uint64((p.done-1)%ir.GroupItems+1) * p.groupFuel
		p.groupFuel = 0
	}
}

// run runs a batch in parts, each with the code that the chooser names.
func (v *variantRunner) run(b *ir.Batch) {
	const maxPerEntry = 1 << 13 // The rows of that many gangs have less than 2 GiB.
	p := &progress{Batch: b, limit: b.Uniforms[ir.FuelLimit]}
	p.perEntry = uint32(min(max(entryFuel/(p.limit+b.Uniforms[ir.RowSize]+1), 1), maxPerEntry))
	if v.state == nil || b.Items < Lanes {
		v.runScalar(p, b.Items)
		return
	}
	for p.done < b.Items && !b.IsStopped() {
		usesVectors, count, isTimed := v.chooser.next(b.Items - p.done)
		var start time.Time
		if isTimed {
			start = time.Now()
		}
		fuel := b.Report.Fuel
		if usesVectors {
			v.runVectors(p, p.done+count)
		} else {
			v.runScalar(p, p.done+count)
		}
		switch {
		case !isTimed:
		case b.Report.FirstFault != 0: // Items that run out of fuel say nothing about the launch that repeats them.
			v.chooser.postpone()
		default:
			v.chooser.record(count, b.Report.Fuel-fuel, time.Since(start))
		}
	}
}

// runScalar runs a batch's items one by one, up to the end of some group.
func (v *variantRunner) runScalar(p *progress, end uint32) {
	for f := v.scalarFrame; p.done < end && !p.IsStopped(); {
		count := min(p.leftInGroup(), p.perEntry)
		f.startAt(p.Batch, p.done)
		f[itemsLeftWord], f[leastFuelWord], f[faultWord] = uint64(count), p.limit, 0
		enter(&v.scalar.code[0], &f[0])
		p.Report.MostFuel = max(p.Report.MostFuel, p.limit-f[leastFuelWord])
		p.advance(count-uint32(f[itemsLeftWord]), p.limit-f[leastFuelWord])
		if f[faultWord] != 0 {
			p.Report.AddFault(p.First+p.done, ir.Fault(f[faultWord]))
			p.advance(1, p.limit)
		}
	}
}

// runVectors is like runScalar, but runs gangs. Only the rest of a group in which one gives up, and the last few items,
// need the scalar code.
func (v *variantRunner) runVectors(p *progress, end uint32) {
	for s := v.state; end-p.done >= Lanes && !p.IsStopped(); {
		count := min((end-p.done)/Lanes, p.perEntry) * Lanes
		if p.done%ir.GroupItems != 0 {
			count = min(count, p.leftInGroup())
		}
		v.enterVectors(p, count, 0)
		p.Report.MostFuel = max(p.Report.MostFuel, p.limit-uint64(s.LeastFuel))
		groups := s.Done / ir.GroupItems
		p.Report.Fuel += ir.GroupItems * (uint64(groups)*p.limit - s.GroupsLeastFuel)
		p.done += groups * ir.GroupItems
		p.advance(s.Done%ir.GroupItems, p.limit-uint64(s.OpenLeastFuel))
		if s.Done == count {
			continue
		}
		if v.addsToSums {
			v.enterVectors(p, Lanes, ^uint32(0))
		}
		v.runScalar(p, p.done+p.leftInGroup())
	}
	v.runScalar(p, end)
}

func (v *variantRunner) enterVectors(p *progress, count, undo uint32) {
	v.vectorFrame.startAt(p.Batch, p.done)
	v.state.Items, v.state.Undo = count, undo
	enter(&v.vector.code[0], &v.vectorFrame[0])
}
