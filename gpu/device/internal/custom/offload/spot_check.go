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

// spotCheck repeats a few random items of a finished command, and compares their rows, faults and fuel. It cannot
// compare the cells, which depend on all items.
//
// If even one item costs more than the check's budget, it is repeated only with a probability that keeps the average
// cost within the budget.
func (r *Runner) spotCheck(c *kernel.Command, p *ir.Program, uniforms []uint64) error {
	var encoded [kernel.ReportSize]byte
	if err := r.Memory.Read(c.C.Buffer, c.C.Offset, encoded[:]); err != nil {
		return err
	}
	reported := operand.DecodeReport(encoded[:])
	each := kernel.ItemFLOP(c.Params[kernel.CustomFuel], c.N) + c.Cells()
	budget := max(uint64(c.M)*each/spotShare, leastSpotFuel)
	for range min(c.M, maxSpotItems, uint32((budget+rand.Uint64N(each))/each)) {
		if err := r.repeatItem(c, p, uniforms, rand.Uint32N(c.M), reported); err != nil {
			return err
		}
	}
	return nil
}

// repeatItem runs one item in the interpreter, and returns an ErrCompiler if its row differs from the device's, or if
// the device's report got does not account for it. It skips an item that reads too much of the inputs.
func (r *Runner) repeatItem(c *kernel.Command, p *ir.Program, uniforms []uint64, index uint32, got ir.Report) error {
	item, row := c.Params[kernel.CustomFirstItem]+index, make([]byte, uniforms[ir.RowSize])
	inputs := &pagedInputs{memory: r.Memory, operand: c.A, size: uniforms[ir.InputsSize], pages: map[uint64][]byte{}}
	want := ir.Batch{
		First: item, Items: 1, Uniforms: uniforms, Rows: make([]byte, len(row)), Cells: make([]int64, c.Cells()),
		Report: new(ir.Report),
	}
	interpreter := ir.NewInterpreter(p)
	interpreter.FetchInputs = inputs.fetch
	interpreter.Run(want)
	if inputs.err != nil || inputs.isIncomplete {
		return inputs.err
	}
	if err := r.Memory.Read(c.Dst.Buffer, c.Dst.Offset+uint64(index)*uint64(len(row)), row); err != nil {
		return err
	}
	merged := got
	merged.Merge(*want.Report)
	if !bytes.Equal(row, want.Rows) || merged != got {
		return fmt.Errorf("%w: item %d has another result on the CPU", ErrCompiler, item)
	}
	return nil
}

// A pagedInputs fetches the parts of a command's inputs that an item reads.
type pagedInputs struct {
	memory  Memory
	operand kernel.Operand
	size    uint64
	pages   map[uint64][]byte // by their offsets

	err          error
	isIncomplete bool // The item has needed too many pages, and has got zeros for some.
}

// fetch returns the inputs from an offset to just beyond the end of its page, which it reads from the device on first
// use. It records a failed read in in.err. Once it holds maxPages, it returns zeros for any other page, and sets
// in.isIncomplete.
func (in *pagedInputs) fetch(offset uint32) []byte {
	const overlap = 8 // An access may reach into the next page.
	start := uint64(offset) &^ (pageSize - 1)
	if in.pages[start] == nil {
		if len(in.pages) == maxPages {
			in.isIncomplete = true
			return make([]byte, overlap)
		}
		in.pages[start] = make([]byte, min(pageSize+overlap, in.size-start))
		in.err = cmp.Or(in.err, in.memory.Read(in.operand.Buffer, in.operand.Offset+start, in.pages[start]))
	}
	return in.pages[start][uint64(offset)-start:]
}
