package lazy

import (
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// On returns a graph that shares a machine with its caller, who may be tracing a run. Such a graph runs only in Export,
// and so needs no garbage collection to know which results are wanted.
func On(m *machine.Machine) *Graph {
	return &Graph{machine: m, instructions: new(instructions), isScoped: true}
}

// Import returns a value of the machine as a tensor of F32, F64 or I64, which is valid until the next Export.
func (g *Graph) Import(v *machine.Value) *Tensor {
	if v.Len() == 0 {
		return g.Zeros(kernel.F64, v.Shape...)
	}
	whole := value{memory: v, start: g.machine.TypedAddress(v)}
	t := g.newTensor(general, whole.dtype(), v.Shape)
	t.node = &node{recipe: t.recipe}
	g.setValue(t.node, whole.view(v.Shape, v.Strides(), 0))
	g.resident = append(g.resident, t.node)
	return t
}

// Export queues the commands for t, and returns it as a dense value of the machine, of the type array.Double for F64,
// array.Int64 for I64, and array.Float32 for F32. All tensors of the graph are invalid afterwards.
func (g *Graph) Export(t *Tensor) *machine.Value {
	defer g.Reset()
	m := g.machine
	elements := array.Float32
	switch t.dtype {
	case kernel.F64:
		elements = array.Double
	case kernel.I64:
		elements = array.Int64
	}
	if t.len == 0 {
		return m.Static(array.New(elements, t.shape...))
	}
	result := t.Reinterpret(t.dtype, t.shape...).node // This gives even a constant memory of its own.
	g.runOnly(result)
	m.Release(result.value.memory)
	words := g.writable(result.value).memory
	if elements == array.Float32 {
		return m.Truncate(words, t.shape...)
	}
	return m.Widen(words, elements, t.shape)
}

// runOnly queues the commands of one pending node, and takes all others for unreachable.
func (g *Graph) runOnly(result *node) {
	for _, n := range slices.Backward(g.pending) {
		n.unreachable = n != result
		for _, input := range n.inputs {
			if n.isNeeded() {
				input.fitsReader = n.canFuse(input)
			} else {
				input.readers--
			}
		}
	}
	for _, n := range g.pending {
		if n.isNeeded() {
			g.evaluate(n)
		}
	}
}

// Reset forgets all tensors of a graph from On.
func (g *Graph) Reset() {
	for _, n := range g.resident {
		g.machine.Release(n.value.memory)
	}
	g.resident, g.pending, g.pendingLen = nil, nil, 0
}
