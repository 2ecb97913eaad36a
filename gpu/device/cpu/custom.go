package cpu

import (
	"math"
	"sync"
	"sync/atomic"
	"unsafe"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/native"
	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/kernel"
)

// ownKernels holds the own kernels that a backend has compiled.
type ownKernels struct {
	mu    sync.Mutex
	cache operand.Cache[*native.Kernel]
}

func (k *ownKernels) get(code []byte, uniforms []uint64) (compiled *native.Kernel, valid bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.cache.Compile = func(p *ir.Program) (*native.Kernel, error) { return native.Compile(p), nil }
	compiled, valid, _ = k.cache.Get(code, uniforms) // Only Compile could fail.
	return compiled, valid
}

// batchFuel is the most that a batch of several items may cost. It takes about a millisecond, which is how long a stop
// or the garbage collector must wait for a thread.
const batchFuel = 1 << 22

// custom runs the items of an own kernel. Each thread takes batches until none is left, and has cells of its own.
func (o *call) custom() {
	c := o.c
	code, uniforms := operand.Split(c, asBytes(o.b))
	compiled, valid := o.own.get(code, uniforms)
	if !valid {
		operand.MergeReport(asBytes(o.d), operand.InvalidReport(c))
		return
	}
	const batchesPerThread = 8
	items, rowSize := uint64(c.M), uniforms[ir.RowSize]
	size := batchFuel / kernel.ItemFLOP(c.Params[kernel.CustomFuel], c.N)
	size = max(1, min(size, items/uint64(batchesPerThread*o.threads)))
	if items >= native.Lanes*uint64(o.threads) {
		size = (size + native.Lanes - 1) / native.Lanes * native.Lanes
	}
	var next atomic.Uint64
	var merging sync.Mutex
	o.forBlocks(int(min(uint64(o.threads), items)), func(o *call, _ int) {
		runner := compiled.NewRunner()
		b := ir.Batch{Uniforms: uniforms, Inputs: asBytes(o.a[:c.K]), Cells: neutralCells(c), Report: new(ir.Report)}
		for first := next.Add(size) - size; first < items && !stopped(o.stop); first = next.Add(size) - size {
			b.First, b.Items = c.Params[kernel.CustomFirstItem]+uint32(first), uint32(min(size, items-first))
			b.Rows = asBytes(o.dst)[first*rowSize:][:uint64(b.Items)*rowSize]
			runner.Run(b)
		}
		merging.Lock()
		defer merging.Unlock()
		o.mergeCells(b)
	})
}

// eachCell calls do with the index of each of c's cells, and the list to which that belongs.
func eachCell(c *kernel.Command, do func(index int, list uint32)) {
	index := 0
	for i, count := range c.Params[kernel.CustomSums : kernel.CustomMaxima+1] {
		for range count {
			do(index, ir.Sums+uint32(i))
			index++
		}
	}
}

// neutralCells returns cells that change nothing when they are merged. Their memory is padded, so that two threads
// never share a cache line.
func neutralCells(c *kernel.Command) []int64 {
	const cacheLine = 16
	cells := make([]int64, c.Cells(), c.Cells()+cacheLine)
	eachCell(c, func(i int, list uint32) {
		cells[i] = [...]int64{ir.Minima: math.MaxInt64, ir.Maxima: math.MinInt64}[list]
	})
	return cells
}

func (o *call) mergeCells(b ir.Batch) {
	operand.MergeReport(asBytes(o.d), *b.Report)
	all := unsafe.Slice((*int64)(unsafe.Pointer(&o.d[0])), kernel.ReportSize/8+len(b.Cells))
	cells := all[kernel.ReportSize/8:]
	eachCell(o.c, func(i int, list uint32) { cells[i] = ir.Combine(list, cells[i], b.Cells[i]) })
}
