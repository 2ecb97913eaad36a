package cpu

import (
	"cmp"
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
	cache operand.Cache[*ownKernel]
}

// An ownKernel keeps its idle runners, whose frames a short launch could not afford to copy.
type ownKernel struct {
	runners sync.Pool
	// meanFuel is that of an item in the last call, or zero before the first.
	meanFuel atomic.Uint64
}

func compileOwn(p *ir.Program) (*ownKernel, error) {
	compiled := native.Compile(p)
	return &ownKernel{runners: sync.Pool{New: func() any { return compiled.NewRunner() }}}, nil
}

func (k *ownKernels) get(code []byte, call *operand.Call) (compiled *ownKernel, valid bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.cache.Compile = compileOwn
	compiled, valid, _ = k.cache.Get(code, call) // Only Compile could fail.
	return compiled, valid
}

const (
	// A thread gets at least batchesPerThread batches, so that the threads end together. It gets more, up to a limit,
	// while a batch may cost more than batchFuel.
	batchesPerThread, maxBatchesPerThread = 8, 64
	batchFuel                             = 1 << 25
	// threadFuel is the least that the items of a thread, or of a batch, should be allowed to cost. Vector code uses it
	// in a few microseconds.
	threadFuel = 1 << 20
	// maxCopiedCells bounds the cells that the threads have beside the command's own.
	maxCopiedCells = 1 << 25
	// A thread has a copy of the cells only if its items are likely to cost this much for each cell.
	fuelPerCopiedCell = 64
)

// An ownCall runs the items of one call of an own kernel. The struct is reused from one call to the next.
type ownCall struct {
	operand.Call
	kernel *ownKernel
	whole  ir.Batch // has all items
	size   uint64   // of a batch
	shares []share
	// groups holds the most fuel of an item in each group, if a batch has only a part of one.
	groups []atomic.Uint64
}

// A share is the items with which one thread starts, so that the same core gets them in the next call. A thread that
// has finished its share takes batches from the others.
type share struct {
	next   atomic.Uint64
	end    uint64
	cells  []int64
	report ir.Report
	_      [128]byte // Threads must not share a cache line.
}

// runOwn runs the first call of a list, which serves an own kernel, and returns its number of commands.
func (b *Backend) runOwn(o *call, cmds []kernel.Command) int {
	n, c := kernel.CallLen(cmds), o.ownCall
	if cmds[0].Op == kernel.Charge {
		return n
	}
	c.Decode(cmds[:n])
	b.mu.RLock()
	bytesOf := func(r operand.Range) []byte { return asBytes(b.bufs[r.Buffer])[r.Offset:][:r.Size] }
	report, code := operand.Report(bytesOf(c.Report)), c.TakeArguments(bytesOf(c.Code))
	cells := unsafe.Slice((*int64)(unsafe.Pointer(unsafe.SliceData(bytesOf(c.Cells)))), c.Cells.Size/8)
	c.whole = ir.Batch{Uniforms: c.Uniforms, Rows: bytesOf(c.Rows), Inputs: c.whole.Inputs[:0], Cells: cells}
	c.whole.LastItem = c.First + c.Items - 1
	for _, input := range c.Inputs {
		c.whole.Inputs = append(c.whole.Inputs, bytesOf(input))
	}
	b.mu.RUnlock()
	if report.Cancels() {
		return n
	}
	var valid bool
	if c.kernel, valid = b.own.get(code, &c.Call); !valid {
		report.Finish(c.InvalidReport())
		return n
	}
	c.divide(uint64(o.threads))
	o.forBlocks(len(c.shares), func(o *call, i int) { o.ownCall.work(i, o.stop) })
	items := c.merge()
	c.kernel.meanFuel.Store(items.Fuel / uint64(c.Items))
	report.Finish(items)
	return n
}

// divide chooses the threads, their shares and the size of a batch.
func (c *ownCall) divide(threads uint64) {
	items, cells := uint64(c.Items), max(uint64(len(c.whole.Cells)), 1)
	each := kernel.ItemFLOP(uint32(c.Uniforms[ir.FuelLimit]), uint32(c.Uniforms[ir.RowSize]/4))
	likely := cmp.Or(c.kernel.meanFuel.Load(), each)
	threads = min(threads, items, items*each/threadFuel)
	threads = max(1, min(threads, items*likely/(fuelPerCopiedCell*cells), 1+maxCopiedCells/cells))
	c.size, c.groups = items+ir.GroupItems, c.groups[:0]
	if threads > 1 {
		c.size = max(batchFuel/each, items/(maxBatchesPerThread*threads))
		c.size = min(c.size, max(items/(batchesPerThread*threads), threadFuel/each))
	}
	if c.size >= ir.GroupItems {
		c.size -= c.size % ir.GroupItems
	} else {
		c.size = native.Lanes
		if items < native.Lanes*threads {
			c.size = 1
		}
		c.groups = make([]atomic.Uint64, (items+ir.GroupItems-1)/ir.GroupItems)
	}
	if uint64(cap(c.shares)) < threads {
		c.shares = make([]share, threads)
	}
	c.shares = c.shares[:threads]
	batches := (items + c.size - 1) / c.size
	for i := range threads {
		s := &c.shares[i]
		s.next.Store(batches * i / threads * c.size)
		s.end, s.cells, s.report = min(batches*(i+1)/threads*c.size, items), nil, ir.Report{}
	}
}

// work runs batches on one thread until none is left. The first thread uses the command's own cells.
func (c *ownCall) work(thread int, stop <-chan struct{}) {
	runner := c.kernel.runners.Get().(native.Runner)
	defer c.kernel.runners.Put(runner)
	own, b, rowSize := &c.shares[thread], c.whole, c.Uniforms[ir.RowSize]
	if thread > 0 {
		own.cells = c.neutralCells()
		b.Cells = own.cells
	}
	b.Report, b.Stop = &own.report, stop
	for i := range c.shares {
		s := &c.shares[(thread+i)%len(c.shares)]
		for first := s.next.Add(c.size) - c.size; first < s.end && !stopped(stop); first = s.next.Add(c.size) - c.size {
			b.First, b.Items = c.First+uint32(first), uint32(min(c.size, s.end-first))
			b.Rows = c.whole.Rows[first*rowSize:][:uint64(b.Items)*rowSize]
			runner.Run(b)
			if len(c.groups) > 0 {
				raiseTo(&c.groups[first/ir.GroupItems], own.report.Fuel/uint64(b.Items))
				own.report.Fuel = 0
			}
		}
	}
}

func raiseTo(most *atomic.Uint64, value uint64) {
	for old := most.Load(); old < value && !most.CompareAndSwap(old, value); {
		old = most.Load()
	}
}

// eachList calls do with each list of some cells.
func (c *ownCall) eachList(do func(list uint32, first, end uint64)) {
	var first uint64
	for list := uint32(ir.Sums); list <= ir.Maxima; list++ {
		do(list, first, first+c.Uniforms[list])
		first += c.Uniforms[list]
	}
}

// neutralCells returns cells that change nothing when they are merged. Their memory is padded, so that two threads
// never share a cache line.
func (c *ownCall) neutralCells() []int64 {
	const cacheLine = 16
	if len(c.whole.Cells) == 0 {
		return nil
	}
	cells := make([]int64, len(c.whole.Cells), len(c.whole.Cells)+cacheLine)
	c.eachList(func(list uint32, first, end uint64) {
		for i := first; i < end && list != ir.Sums; i++ {
			cells[i] = [...]int64{ir.Minima: math.MaxInt64, ir.Maxima: math.MinInt64}[list]
		}
	})
	return cells
}

// merge adds the threads' cells to the command's, and returns the report of all items.
func (c *ownCall) merge() (report ir.Report) {
	for i := range c.shares {
		s := &c.shares[i]
		report.Merge(s.report)
		c.eachList(func(list uint32, first, end uint64) {
			for i := first; i < end && s.cells != nil; i++ {
				c.whole.Cells[i] = ir.Combine(list, c.whole.Cells[i], s.cells[i])
			}
		})
		s.cells = nil
	}
	for i := range c.groups {
		report.Fuel += c.groups[i].Load() * min(ir.GroupItems, uint64(c.Items)-uint64(i)*ir.GroupItems)
	}
	return report
}
