package offload

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/kernel"
)

const (
	maxSpotItems = 4
	// A spot check may use 1/spotShare of a command's fuel, or leastSpotFuel if that is more. It runs in the
	// interpreter, which is some ten thousand times slower than a GPU.
	spotShare     = 1 << 14
	leastSpotFuel = 1 << 14
	// pageSize is how many bytes of the inputs are fetched at a time, and maxPages how often that may happen.
	pageSize = 16 << 10
	maxPages = 64
)

// A spot is an item that the interpreter has run, with its results.
type spot struct {
	index  uint32
	row    []byte
	report ir.Report
}

// chooseSpots runs a few random items of a call in the interpreter, before the device changes their rows. It skips an
// item that reads too much of the inputs.
//
// If even one item costs more than the check's budget, it is chosen only with a probability that keeps the average cost
// within the budget.
func (r *Runner) chooseSpots(c *operand.Call, p *ir.Program) (spots []spot, err error) {
	each := kernel.ItemFLOP(uint32(c.Uniforms[ir.FuelLimit]), uint32(c.Uniforms[ir.RowSize]/4))
	budget := max(uint64(c.Items)*each/spotShare, leastSpotFuel)
	for range min(c.Items, maxSpotItems, uint32((budget+rand.Uint64N(each))/each)) {
		s := spot{index: rand.Uint32N(c.Items), row: make([]byte, c.Uniforms[ir.RowSize])}
		if p.KeepsRows {
			if s.row, err = r.read(rowOf(c, s.index)); err != nil {
				return nil, err
			}
		}
		inputs := &pagedInputs{runner: r, ranges: c.Inputs, pages: map[operand.Range][]byte{}}
		interpreter := ir.NewInterpreter(p)
		interpreter.FetchInput, interpreter.IgnoresCells = inputs.fetch, true
		interpreter.Run(ir.Batch{First: c.First + s.index, Items: 1, Uniforms: c.Uniforms, Rows: s.row, Report: &s.report})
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

// checkSpots returns an ErrCompiler if a spot's row differs from the device's, or if the device's report does not
// account for its fault and its fuel. It cannot compare the cells, which depend on all items.
func (r *Runner) checkSpots(c *operand.Call, spots []spot, report operand.Report) error {
	got := report.Items()
	for _, s := range spots {
		row, err := r.read(rowOf(c, s.index))
		if err != nil {
			return err
		}
		if !bytes.Equal(row, s.row) || s.report.FirstFault > got.FirstFault || s.report.MostFuel > got.MostFuel {
			return fmt.Errorf("%w: item %d has another result on the CPU", ErrCompiler, c.First+s.index)
		}
	}
	return nil
}

// A pagedInputs fetches the parts of a call's inputs that an item reads.
type pagedInputs struct {
	runner *Runner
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
		contents, err := in.runner.read(page)
		in.pages[page], in.err = contents, cmp.Or(in.err, err)
	}
	return in.pages[page][uint64(offset)-start:]
}
