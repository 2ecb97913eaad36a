package offload

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"time"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/kernel"
)

const (
	// A spot check has up to leastSpots items, and one more for every itemsPerSpot of the call, up to maxSpots. A
	// kernel's first check has up to maxSpots in any case.
	leastSpots   = 4
	itemsPerSpot = 1 << 16
	maxSpots     = 256
	// A spot check may use 1/spotShare of a command's fuel, or leastSpotFuel if that is more, and a kernel's first check
	// firstSpotFuel. It runs in the interpreter, which is some ten thousand times slower than a GPU.
	spotShare     = 1 << 14
	leastSpotFuel = 1 << 14
	firstSpotFuel = 1 << 22
	// pageSize is how many bytes of the inputs are fetched at a time, and maxPages how often that may happen for an item.
	pageSize = 16 << 10
	maxPages = 64
)

// A spot is an item that the interpreter has run, with its results.
type spot struct {
	index  uint32
	row    []byte
	report ir.Report
}

func itemCost(c *operand.Call) uint64 {
	return kernel.ItemFLOP(uint32(c.Uniforms[ir.FuelLimit]), uint32(c.Uniforms[ir.RowSize]/4))
}

// runSampled runs a call on the device, and returns a *Miscompilation if some items differ in the interpreter. Those
// run there first, before the device changes their rows. It cannot compare the cells, which depend on all items.
func (r *Runner) runSampled(k *entry, c *operand.Call, cmds []kernel.Command) (time.Duration, error) {
	spots, err := r.interpret(k.program, c, chooseItems(c, r.hasFallbacks() && !k.isSampled)...)
	if err != nil {
		return 0, err
	}
	took, got, err := r.launch(k, c, cmds)
	if err != nil {
		return 0, err
	}
	k.isSampled = true
	mismatch := func(item uint32) error {
		return &Miscompilation{k.blame(), fmt.Sprintf("item %d has another result on the CPU", item)}
	}
	for _, s := range spots {
		row, err := read(r.Memory, rowOf(c, s.index))
		if err != nil {
			return 0, err
		}
		if !bytes.Equal(row, s.row) || s.report.FirstFault > got.FirstFault || s.report.MostFuel > got.MostFuel {
			return 0, mismatch(c.First + s.index)
		}
	}
	// A fault is blamed on the tenant, so it is confirmed too. That needs a report which was empty, as that of a Launch
	// was, and a row which is not lost.
	if item, fault := got.Fault(); fault != 0 && !c.Signature.IsJoined && !k.program.KeepsRows {
		if item-c.First >= c.Items {
			return 0, mismatch(item)
		}
		spots, err = r.interpret(k.program, c, item-c.First)
		if len(spots) > 0 && spots[0].report.FirstFault != got.FirstFault {
			return 0, mismatch(item)
		}
	}
	return took, err
}

// chooseItems returns the indices of random items. A kernel's first check also has the first and the last item, which
// often take paths of their own.
//
// If even one item costs more than the check's budget, it is chosen only with a probability that keeps the average cost
// within the budget.
func chooseItems(c *operand.Call, isFirst bool) []uint32 {
	each := itemCost(c)
	most := min(leastSpots+c.Items/itemsPerSpot, maxSpots)
	budget := max(uint64(c.Items)*each/spotShare, leastSpotFuel)
	if isFirst {
		most, budget = maxSpots, max(budget, firstSpotFuel)
	}
	indices := make([]uint32, min(c.Items, most, uint32((budget+rand.Uint64N(each))/each)))
	for i := range indices {
		indices[i] = rand.Uint32N(c.Items)
	}
	if isFirst {
		copy(indices, []uint32{0, c.Items - 1})
	}
	return indices
}

// interpret runs some items of a call in the interpreter. It skips an item that reads too much of the inputs.
func (r *Runner) interpret(p *ir.Program, c *operand.Call, indices ...uint32) (spots []spot, err error) {
	interpreter := ir.NewInterpreter(p)
	interpreter.IgnoresCells = true
	for _, index := range indices {
		s := spot{index: index, row: make([]byte, c.Uniforms[ir.RowSize])}
		if p.KeepsRows {
			if s.row, err = read(r.Memory, rowOf(c, index)); err != nil {
				return nil, err
			}
		}
		inputs := &pagedInputs{memory: r.Memory, ranges: c.Inputs, pages: map[operand.Range][]byte{}}
		interpreter.FetchInput = inputs.fetch
		interpreter.Run(ir.Batch{First: c.First + index, Items: 1, Uniforms: c.Uniforms, Rows: s.row, Report: &s.report})
		if inputs.err != nil {
			return nil, inputs.err
		}
		if !inputs.isIncomplete {
			spots = append(spots, s)
		}
	}
	return spots, nil
}

func rowOf(c *operand.Call, index uint32) operand.Range {
	size := c.Uniforms[ir.RowSize]
	return operand.Range{Buffer: c.Rows.Buffer, Offset: c.Rows.Offset + uint64(index)*size, Size: size}
}

// A pagedInputs fetches the parts of a call's inputs that an item reads.
type pagedInputs struct {
	memory Memory
	ranges []operand.Range
	pages  map[operand.Range][]byte

	err          error
	isIncomplete bool // The item has needed too many pages, and has got zeros for some.
}

// fetch returns an input from an offset to just beyond the end of its page, which it reads from the device on first
// use. It records a failed read in in.err. Once it holds maxPages, it returns zeros for any other page, and sets
// in.isIncomplete.
func (in *pagedInputs) fetch(input int, offset uint32) []byte {
	const overlap = 8 // An access may reach into the next page.
	whole, start := in.ranges[input], uint64(offset)&^(pageSize-1)
	page := whole
	page.Offset, page.Size = whole.Offset+start, min(pageSize+overlap, whole.Size-start)
	if in.pages[page] == nil {
		if len(in.pages) == maxPages {
			in.isIncomplete = true
			return make([]byte, overlap)
		}
		contents, err := read(in.memory, page)
		in.pages[page], in.err = contents, cmp.Or(in.err, err)
	}
	return in.pages[page][uint64(offset)-start:]
}
