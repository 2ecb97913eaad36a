package lazy

import (
	"runtime"
	"weak"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// maxUploadedLen is the number of uploaded elements after which the graph runs. An upload takes device memory at once,
// and can be freed only after its readers have run.
const maxUploadedLen = 1 << 23

// Empty returns a tensor that the caller must fill with Write before any other use.
func (g *Graph) Empty(dtype kernel.DType, shape ...int) *Tensor {
	return g.allocate(dtype, shape, func() *value { return g.empty(dtype, shape) })
}

// Input returns a tensor with the bytes of one of the task's inputs, which bypass the module's memory. They must be a
// whole number of words.
func (g *Graph) Input(dtype kernel.DType, path string, offset int64, shape ...int) *Tensor {
	return g.allocate(dtype, shape, func() *value {
		return g.adopt(g.machine.Input(path, uint64(offset), wordsFor(dtype, array.Count(shape))), dtype, shape)
	})
}

// allocate returns a tensor whose device memory create allocates immediately, instead of when the graph runs.
func (g *Graph) allocate(dtype kernel.DType, shape []int, create func() *value) *Tensor {
	t := g.newTensor(general, dtype, shape)
	if t.len == 0 {
		return g.Zeros(dtype, shape...)
	}
	g.locked(func() {
		g.uncollectedLen += max(t.len, nodeLen)
		g.uploadedLen += max(t.len, nodeLen)
		if g.uploadedLen >= maxUploadedLen {
			g.run()
		}
		defer g.machine.Collect(g.machine.Mark())
		t.node = &node{recipe: t.recipe, handle: weak.Make(t)}
		g.current = &t.node.recipe
		g.setValue(t.node, create())
		g.resident = append(g.resident, t.node)
	})
	return t
}

// transfer has the device write or read the bytes of a dense tensor, from the given element on.
func (t *Tensor) transfer(move func(kernel.Buffer, uint64, []byte) error, start int, data []byte) {
	t.graph.locked(func() {
		v := t.node.value
		t.graph.machine.Flush()
		abort.On(move(v.start.Buffer, v.start.Offset+uint64((v.offset+start)*t.dtype.ElementSize()), data))
	})
}

// Write stores data in a tensor from Empty, from the given element on.
func (t *Tensor) Write(start int, data []byte) {
	if len(data) > 0 {
		t.transfer(t.graph.device.Write, start, data)
	}
}

// Eval submits all that Read needs. It waits for the device only to learn whether the items of a launch have faulted.
func (t *Tensor) Eval() {
	if t.IsConstant() {
		return
	}
	if t.isTraced {
		abort.On(errTraced)
	}
	g := t.graph
	var fault error
	g.locked(func() {
		if t.node == nil {
			g.revive(t)
		}
		t.isNamed = true
		n := t.node
		if n.value == nil && g.errorOf(n.launch) == nil {
			g.run()
		}
		if fault = g.errorOf(n.launch); fault != nil || n.value.isPacked() {
			return
		}
		g.uncollectedLen += t.Len()
		g.current = &n.recipe
		m := g.machine
		defer m.Collect(m.Mark())
		m.Release(n.value.memory)
		g.setValue(n, g.copied(n.value))
		m.Flush()
	})
	runtime.KeepAlive(t)
	abort.On(fault)
}

// Read fills dst with the bytes of the elements from the given one on, in row-major order.
func (t *Tensor) Read(start int, dst []byte) {
	if t.IsConstant() {
		size := t.dtype.ElementSize()
		for i := range dst {
			dst[i] = byte(t.op.bits >> (i & (size - 1) * 8))
		}
		return
	}
	t.Eval()
	t.transfer(t.graph.device.Read, start, dst)
}
