package native

import (
	"runtime"
	"slices"
	"time"
	"unsafe"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/spmd"
)

// A compiledRunner runs a kernel's machine code.
type compiledRunner struct {
	kernel   *Kernel
	variants []*variantRunner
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

// run runs a batch in parts, each with the code that the chooser names.
func (v *variantRunner) run(b *ir.Batch) {
	if v.state == nil || b.Items < Lanes {
		v.runScalar(b, 0, b.Items)
		return
	}
	for done := uint32(0); done < b.Items; {
		usesVectors, count, isTimed := v.chooser.next(b.Items - done)
		run, fuel := v.runScalar, b.Report.Fuel
		if usesVectors {
			run = v.runVectors
		}
		if isTimed {
			start := time.Now()
			run(b, done, done+count)
			v.chooser.record(count, b.Report.Fuel-fuel, time.Since(start))
		} else {
			run(b, done, done+count)
		}
		done += count
	}
}

// runScalar runs some of a batch's items one by one. The first of them starts a group.
func (v *variantRunner) runScalar(b *ir.Batch, index, end uint32) {
	for index < end {
		index = v.finishGroup(b, index, end, 0)
	}
}

// finishGroup runs the rest of a group one by one, and returns the index that follows. The group's earlier items have
// used at most mostFuel.
func (v *variantRunner) finishGroup(b *ir.Batch, index, end uint32, mostFuel uint64) uint32 {
	f, limit := v.scalarFrame, b.Uniforms[ir.FuelLimit]
	first := index - index%ir.GroupItems
	end = first + min(end-first, ir.GroupItems)
	for index < end {
		f.startAt(b, index)
		f[itemsLeftWord], f[leastFuelWord], f[faultWord] = uint64(end-index), limit, 0
		enter(&v.scalar.code[0], &f[0])
		b.Report.MostFuel = max(b.Report.MostFuel, limit-f[leastFuelWord])
		mostFuel, index = max(mostFuel, limit-f[leastFuelWord]), end-uint32(f[itemsLeftWord])
		if f[faultWord] != 0 {
			b.Report.AddFault(b.First+index, ir.Fault(f[faultWord]))
			mostFuel, index = limit, index+1
		}
	}
	b.Report.Fuel += uint64(end-first) * mostFuel
	return end
}

// runVectors is like runScalar, but runs gangs. Only a group in which one gives up, and the last few items, need the
// scalar code.
func (v *variantRunner) runVectors(b *ir.Batch, index, end uint32) {
	const maxItems = 1 << 16 // Their rows have less than 2 GiB.
	s, limit := v.state, b.Uniforms[ir.FuelLimit]
	for end-index >= Lanes {
		count := min(end-index, maxItems) / Lanes * Lanes
		v.enterVectors(b, index, count, 0)
		b.Report.MostFuel = max(b.Report.MostFuel, limit-uint64(s.LeastFuel))
		b.Report.Fuel += ir.GroupItems * (uint64(s.Done/ir.GroupItems)*limit - s.GroupsLeastFuel)
		index += s.Done
		mostFuel, hasGivenUp := limit-uint64(s.OpenLeastFuel), s.Done < count
		if hasGivenUp && v.addsToSums {
			v.enterVectors(b, index, Lanes, ^uint32(0))
		}
		if hasGivenUp || index%ir.GroupItems != 0 {
			index = v.finishGroup(b, index, end, mostFuel)
		}
	}
	v.runScalar(b, index, end)
}

func (v *variantRunner) enterVectors(b *ir.Batch, index, count, undo uint32) {
	v.vectorFrame.startAt(b, index)
	v.state.Items, v.state.Undo = count, undo
	enter(&v.vector.code[0], &v.vectorFrame[0])
}
