package lazy

import (
	"runtime"
	"unsafe"
	"weak"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
)

// maxUploadedLen is the number of uploaded elements after which the graph runs. An upload takes device memory at once,
// and can be freed only after its readers have run.
const maxUploadedLen = 1 << 23

// Empty returns a tensor that the caller must fill with Write before any other use.
func (g *Graph) Empty(shape ...int) *Tensor {
	return g.allocate(shape, func() *machine.Value { return g.machine.Empty(array.Float32, shape...) })
}

// Input returns a tensor with the bytes of one of the task's inputs, which bypass the module's memory.
func (g *Graph) Input(path string, offset int64, shape []int) *Tensor {
	return g.allocate(shape, func() *machine.Value { return g.machine.Input(path, uint64(offset), shape) })
}

// allocate returns a tensor whose device memory create allocates immediately, instead of when the graph runs.
func (g *Graph) allocate(shape []int, create func() *machine.Value) *Tensor {
	count := array.Count(shape)
	if count == 0 {
		return g.Full(0, shape...)
	}
	t := g.newTensor(general, shape)
	g.locked(func() {
		g.uncollectedLen += max(count, nodeLen)
		g.uploadedLen += max(count, nodeLen)
		if g.uploadedLen >= maxUploadedLen {
			g.run()
		}
		defer g.machine.Collect(g.machine.Mark())
		g.current = shape
		t.node = &node{recipe: t.recipe, handle: weak.Make(t)}
		g.setValue(t.node, create())
		g.resident = append(g.resident, t.node)
	})
	return t
}

// Upload returns a tensor with a copy of the elements.
func (g *Graph) Upload(elements []float32, shape ...int) *Tensor {
	t := g.Empty(shape...)
	t.Write(0, Bytes(elements))
	return t
}

// Write stores data in a tensor from Empty, from the given element on.
func (t *Tensor) Write(start int, data []byte) {
	if len(data) > 0 {
		t.graph.locked(func() { t.graph.machine.Upload(t.node.value, start, data) })
	}
}

// Eval submits all that Read needs, and does not wait for the device.
func (t *Tensor) Eval() {
	if t.isConstant() {
		return
	}
	g := t.graph
	g.locked(func() {
		if t.node == nil {
			g.revive(t)
		}
		t.isNamed = true
		n := t.node
		if n.value == nil {
			g.run()
		}
		if n.isDense {
			return
		}
		g.uncollectedLen += t.Len()
		g.current = n.shape
		m := g.machine
		defer m.Collect(m.Mark())
		m.Release(n.value)
		g.setValue(n, m.Dense(n.value))
		m.Flush()
	})
	runtime.KeepAlive(t)
}

// Read fills dst with the elements from the given one on, in row-major order.
func (t *Tensor) Read(start int, dst []float32) {
	if t.isConstant() {
		for i := range dst {
			dst[i] = t.op.number()
		}
		return
	}
	t.Eval()
	t.graph.locked(func() { t.graph.machine.Download(t.node.value, start, Bytes(dst)) })
}

// Bytes returns the memory of some words. Every supported platform is little-endian, as devices and files are.
func Bytes[T float32 | int32](words []T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(words))), 4*len(words))
}
