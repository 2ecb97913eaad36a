package lazy

import (
	"errors"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// This file runs loops of equal steps. The step is traced once, from placeholders for its state. A block of steps then
// runs like any other operations while its commands are recorded, and the host repeats those.

const (
	// A block has several steps, because it ends by copying the state back to where the next block reads it.
	maxBlockSteps = 32
	maxBlockNodes = 512
)

var errTraced = errors.New("the array comes from a recorded step of Scan, so it has no elements; a step must return " +
	"what is needed later")

// Placeholder returns a tensor that stands for a value in a step. The tensors that depend on it are traced: they keep
// their operations, and are never computed themselves.
func (g *Graph) Placeholder(dtype kernel.DType, shape ...int) *Tensor {
	t := g.newTensor(general, dtype, shape)
	t.isTraced = true
	return t
}

// A Step describes the body of a loop.
type Step struct {
	// Index is the placeholder of the step's number, which is an I32 without axes. State holds the other placeholders.
	Index *Tensor
	State []*Tensor
	// Next has the shapes and types of State. Kept holds what is collected from every step.
	Next, Kept []*Tensor
	// Launches holds the traced results of Launch in their order. They run even if no other tensor reads them.
	Launches []*Tensor
}

// A template is a Step whose traced tensors are numbered so that each follows its inputs.
type template struct {
	*Step
	order    []*Tensor // starts with Index and State
	numberOf map[*Tensor]int
	outer    []*Tensor // the other tensors that it reads
}

func newTemplate(s *Step) *template {
	p := &template{Step: s, order: slices.Concat([]*Tensor{s.Index}, s.State), numberOf: map[*Tensor]int{}}
	for i, t := range p.order {
		p.numberOf[t] = i
	}
	for _, t := range slices.Concat(s.Launches, s.Next, s.Kept) {
		p.visit(t)
	}
	return p
}

func (p *template) visit(t *Tensor) {
	if _, isKnown := p.numberOf[t]; isKnown {
		return
	}
	if !t.isTraced {
		p.numberOf[t], p.outer = -1, append(p.outer, t)
		return
	}
	if len(t.inputs) == 0 {
		abort.Errorf("a step uses an array of another Scan's step, which has no elements outside that")
	}
	for _, input := range t.inputs {
		p.visit(input)
	}
	p.numberOf[t], p.order = len(p.order), append(p.order, t)
}

// instantiate makes the tensors of one step, with add for each. It returns the next state and the kept tensors.
func (p *template) instantiate(add func(*Tensor, []*Tensor), index *Tensor, state []*Tensor) (next, kept []*Tensor) {
	made := append(append(make([]*Tensor, 0, len(p.order)), index), state...)
	resolve := func(tensors []*Tensor) []*Tensor {
		resolved := slices.Clone(tensors)
		for i, t := range tensors {
			if t.isTraced {
				resolved[i] = made[p.numberOf[t]]
			}
		}
		return resolved
	}
	for _, t := range p.order[len(made):] {
		clone := &Tensor{graph: t.graph, recipe: t.recipe, isNamed: t.isNamed}
		add(clone, resolve(t.inputs))
		made = append(made, clone)
	}
	return resolve(p.Next), resolve(p.Kept)
}

// Scan runs the steps whose numbers go from first up to end. It returns the last state, and each kept tensor of those
// steps along a new first axis. No tensor of the state may be empty.
func (g *Graph) Scan(s *Step, first, end int, state []*Tensor) (final, kept []*Tensor) {
	p, parts := newTemplate(s), make([][]*Tensor, len(s.Kept))
	for i, t := range s.Kept {
		parts[i] = append(parts[i], g.Zeros(t.dtype, slices.Concat([]int{0}, t.shape)...))
	}
	// A multiple of four steps has whole words of every type.
	size := min(max(maxBlockNodes/len(p.order), wordBytes), maxBlockSteps) / wordBytes * wordBytes
	if end-first >= 2*size {
		var blocks []*Tensor
		state, blocks, first = g.repeatBlock(p, first, size, (end-first)/size, state)
		for i, block := range blocks {
			parts[i] = append(parts[i], block)
		}
	}
	add := func(t *Tensor, inputs []*Tensor) { g.add(t, t.len, inputs) }
	for number := first; number < end; number++ {
		var results []*Tensor
		state, results = p.instantiate(add, g.Integer(kernel.I32, int64(number)), state)
		for i, t := range results {
			parts[i] = append(parts[i], t.Reshape(slices.Concat([]int{1}, t.shape)...))
		}
	}
	for _, list := range parts {
		kept = append(kept, Concat(0, list...))
	}
	return state, kept
}

// A recording holds the lists that a graph has submitted.
type recording struct {
	cmds     []kernel.Command
	requests []Request
	lists    int
	// isImpure says that the device has got other calls too, which a repetition would lack.
	isImpure bool
}

func (r *recording) add(cmds []kernel.Command, requests []Request) {
	r.cmds = append(r.cmds, cmds...)
	r.lists++
	for _, request := range requests {
		request.Arguments = slices.Clone(request.Arguments)
		r.requests = append(r.requests, request)
	}
}

// A watchedDevice is the device of a graph's machine.
type watchedDevice struct{ g *Graph }

func (d watchedDevice) touched() machine.Device {
	if r := d.g.recording; r != nil {
		r.isImpure = true
	}
	return d.g.device
}

func (d watchedDevice) Alloc(size uint64) (kernel.Buffer, error) { return d.g.device.Alloc(size) }

func (d watchedDevice) Free(b kernel.Buffer) { d.touched().Free(b) }

func (d watchedDevice) Write(b kernel.Buffer, at uint64, p []byte) error {
	return d.touched().Write(b, at, p)
}

func (d watchedDevice) Read(b kernel.Buffer, at uint64, p []byte) error {
	return d.touched().Read(b, at, p)
}

func (d watchedDevice) Submit(cmds []kernel.Command) (kernel.Event, error) {
	return 0, d.g.submit(cmds)
}

func (d watchedDevice) FromInput(path string, offset, size uint64) (kernel.Buffer, error) {
	return d.touched().(machine.InputDevice).FromInput(path, offset, size)
}
