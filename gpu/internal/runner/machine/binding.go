package machine

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// maxKeyLen is the most elements that a host input may have if a plan is to be specialised on its values.
const maxKeyLen = 256

// In a signature, these numbers say where an input is stored. A frozen tensor has its positive serial number instead.
const (
	inputOnHost = -iota
	inputOnDevice
	inputRepeated // is followed by the input's first position
)

// notAnInput is the target of an output that replaces none of the run's inputs.
const notAnInput = -1

// A binding holds what a Store needs to replay a plan on other tensors: which inputs the plan accepts, and where its
// outputs go.
type binding struct {
	signature []int // the program, followed by the form of each input and the target of each output
	keys      []key
	frozen    []int // the serials in the signature
	outputs   []boundOutput
}

// A key holds the elements of a host input on which the commands of a plan depend, such as a length.
type key struct {
	position int
	elements *array.Array
}

type boundOutput struct {
	elementType array.Type
	shape       []int
	isOnHost    bool
	target      int // the position of the input that it overwrites, or notAnInput
}

// Run runs one of the store's programs on resident tensors, and returns its outputs. Like Machine.Run, it replays a
// plan if one fits the inputs, and otherwise calls trace to record one.
//
// For each output, replaced has the tensor that the output supersedes, or nil. If that tensor is also an input, it must
// not be frozen. The run then updates it in place if type and shape agree, and returns it as the output. All other
// outputs are new. The outputs get their values as if all at once, after the last read of an input.
func (s *Store) Run(program int, inputs, replaced []*Resident, trace func(inputs []*Value) []*Value) []*Resident {
	m := s.Machine
	m.changed = false
	m.CurrentNode = ""
	targets := s.bind(program, inputs, replaced)
	p := &plan{binding: &binding{}}
	m.plan = p
	if i := slices.IndexFunc(m.plans, func(p *plan) bool { return p.binding.accepts(s.signature, inputs) }); i >= 0 {
		old := m.plans[i]
		m.plans = slices.Insert(slices.Delete(m.plans, i, i+1), 0, old)
		m.plan = nil // If a guard fails, do not record: each later run might be partly paid twice.
		if outputs, ok := s.replay(old, inputs); ok {
			m.LargeProducts = m.LargeProducts.Add(old.large)
			return outputs
		}
	}
	defer func(constants int) { m.hostBytes = constants }(m.hostBytes)
	s.Traces++
	m.beginTrace()
	p.binding.signature = slices.Clone(s.signature)
	s.traceInputs(p, inputs, targets)
	results := trace(p.inputs)
	m.CurrentNode = ""
	outputs := s.traceOutputs(p, inputs, results, targets)
	m.endTrace()
	return p.binding.complete(outputs, p.finish())
}

// bind gives the inputs their slots, and computes the run's signature. It returns the target of each output.
func (s *Store) bind(program int, inputs, replaced []*Resident) (targets []int) {
	s.runs++
	slots := s.device.slots[:0]
	signature := append(s.signature[:0], program, len(inputs))
	for i, r := range inputs {
		slots = append(slots, r.block)
		if r.run == s.runs {
			signature = append(signature, inputRepeated, r.position)
			continue
		}
		r.run, r.position = s.runs, i
		place := inputOnDevice
		if r.frozen != nil {
			place = r.serial
		} else if r.Host != nil {
			place = inputOnHost
		}
		signature = append(signature, place, int(r.Type), len(r.Shape))
		signature = append(signature, r.Shape...)
	}
	for _, r := range replaced {
		slots = append(slots, block{})
		if r != nil && r.run == s.runs && r.Host == nil {
			signature = append(signature, r.position)
		} else {
			signature = append(signature, notAnInput)
		}
	}
	s.device.slots, s.signature = slots, signature
	return signature[len(signature)-len(replaced):]
}

// accepts reports whether the plan can be replayed for a call. The signatures must be equal, and so must the elements
// of the inputs in b.keys.
func (b *binding) accepts(signature []int, inputs []*Resident) bool {
	if b.signature[0] != signature[0] || len(b.signature) != len(signature) || b.signature[1] != len(inputs) {
		return false
	}
	for _, k := range b.keys { // These tell most plans of a program apart, and are much shorter than the signature.
		a := inputs[k.position].Host
		if a == nil || !slices.Equal(a.I, k.elements.I) || !sameBits(a.F, k.elements.F) {
			return false
		}
	}
	return slices.Equal(b.signature, signature)
}

func sameBits(a, b []float32) bool {
	return slices.EqualFunc(a, b, func(x, y float32) bool { return math.Float32bits(x) == math.Float32bits(y) })
}

// slotValue returns the tensor in a slot. Its reference keeps kernels from overwriting it, and Collect from freeing it.
func slotValue(slot int, t array.Type, shape []int) *Value {
	b := block{buffer: firstSlot + kernel.Buffer(slot), size: 4 * uint64(array.Count(shape))}
	return newValue(t, shape, &storage{heavy: true, variable: true, refs: 1, block: b})
}

// traceInputs creates the Value that stands for each input while a plan is traced, and marks the inputs that outputs
// will overwrite. An input on the device is referred to by its slot.
func (s *Store) traceInputs(p *plan, inputs []*Resident, targets []int) {
	m := s.Machine
	for i, r := range inputs {
		var v *Value
		switch {
		case r.position < i:
			v = p.inputs[r.position]
		case r.frozen != nil:
			v = r.frozen
			p.binding.frozen = append(p.binding.frozen, r.serial)
		case r.Host != nil:
			from := m.newStorage(storage{host: r.Host, variable: true, heavy: r.Type.IsFloat()})
			if r.Len() <= maxKeyLen {
				from.origins = []int{i}
			}
			v = newValue(r.Type, slices.Clone(r.Shape), from)
			p.variables = append(p.variables, from)
		default:
			v = slotValue(i, r.Type, slices.Clone(r.Shape))
		}
		p.inputs = append(p.inputs, v)
	}
	for _, target := range targets {
		if target != notAnInput {
			p.inputs[target].store.isTarget = true
		}
	}
	p.bytes += stepBytes * (len(inputs) + len(targets))
	m.inputs, m.inputHash = p.inputs, nil
}

// originsOf returns the positions of the small host inputs that determine a result which the host computes from some
// operands. It returns nil if the result also depends on other variable data. An operand may be nil.
func originsOf(operands []*Value) (origins []int) {
	for _, v := range operands {
		if v == nil || !v.store.variable {
			continue
		}
		if v.store.origins == nil {
			return nil
		}
		origins = append(origins, v.store.origins...)
	}
	slices.Sort(origins)
	return slices.Compact(origins)
}

// specialize restricts the current plan to runs in which the host inputs at some positions have their current values.
// Unlike a guard, this condition is checked before a replay starts, and other values get a plan of their own.
func (m *Machine) specialize(positions []int) {
	if m.plan == nil {
		return
	}
	b := m.plan.binding
	for _, position := range positions {
		if !slices.ContainsFunc(b.keys, func(k key) bool { return k.position == position }) {
			b.keys = append(b.keys, key{position, m.inputs[position].store.host.Clone()})
		}
	}
}

// traceOutputs records the steps that store a trace's results in the run's outputs, and returns the outputs that are on
// the device. Those in the module's memory are left nil, and their elements are collected in the plan.
func (s *Store) traceOutputs(p *plan, inputs []*Resident, results []*Value, targets []int) []*Resident {
	m := s.Machine
	if len(results) != len(targets) {
		abort.Errorf("the graph has %d outputs, not %d", len(results), len(targets))
	}
	for i, v := range results {
		o := describeOutput(v, inputs, targets[i])
		p.binding.outputs = append(p.binding.outputs, o)
		if o.isOnHost {
			read := m.exporter(v)
			m.step(staticBytes(v), func() { p.results = append(p.results, read().Cast(o.elementType)) })
		}
	}
	outputs := s.place(p.binding, inputs)
	var overwritten, values []*Value
	for i, o := range p.binding.outputs {
		switch {
		case o.isOnHost:
		case o.target == notAnInput:
			m.copyWhole(slotValue(len(inputs)+i, o.elementType, o.shape), results[i])
		default:
			overwritten = append(overwritten, p.inputs[o.target])
			values = append(values, results[i])
		}
	}
	m.overwriteAll(overwritten, values)
	return outputs
}

// describeOutput returns the type, shape and place of the output for the result v. The output overwrites the input at
// the position target only if their types and shapes agree.
func describeOutput(v *Value, inputs []*Resident, target int) boundOutput {
	if v == nil || !v.IsTensor() {
		abort.Errorf("an output is not a tensor")
	}
	o := boundOutput{elementType: v.Type, shape: slices.Clone(v.Shape), target: notAnInput}
	if v.Type.IsFloat() {
		o.elementType = array.Float32
	}
	o.isOnHost = staysOnHost(v.Type, v.Shape)
	if target != notAnInput && inputs[target].Type == o.elementType && slices.Equal(inputs[target].Shape, v.Shape) {
		o.target = target
	}
	return o
}

// copyWhole copies any view to a dense tensor of the same shape, which is not empty.
func (m *Machine) copyWhole(dst, src *Value) {
	mark := m.Mark()
	if src.IsDense() {
		m.emit(kernel.Command{Op: kernel.Copy, A: m.operand(src), Dst: m.operand(dst), M: 1, N: uint32(dst.Len())})
	} else {
		m.stridedInto(dst, kernel.Times, src, m.one.Expand(src.Shape))
	}
	m.Collect(mark)
}

// overwriteAll stores values in inputs of the same shapes, as if all at once.
func (m *Machine) overwriteAll(inputs, values []*Value) {
	for i, v := range values {
		if v.store == inputs[i].store && v.IsDense() { // The input holds this value already.
			values[i] = nil
		} else {
			values[i] = m.Detach(v)
		}
	}
	for i, v := range values {
		if v != nil {
			m.target(inputs[i])
			m.copyWhole(inputs[i], v)
		}
	}
}

// place returns the outputs that are on the device, and gives the new ones their slots.
func (s *Store) place(b *binding, inputs []*Resident) []*Resident {
	outputs := make([]*Resident, len(b.outputs))
	for i, o := range b.outputs {
		switch {
		case o.isOnHost:
		case o.target == notAnInput:
			outputs[i] = s.Empty(o.elementType, o.shape)
			s.device.slots[len(inputs)+i] = outputs[i].block
		default:
			outputs[i] = inputs[o.target]
		}
	}
	return outputs
}

// complete fills in the outputs that are in the module's memory, and returns all outputs.
func (b *binding) complete(outputs []*Resident, onHost []*array.Array) []*Resident {
	for i, o := range b.outputs {
		if o.isOnHost {
			outputs[i] = HostInput(onHost[0])
			onHost = onHost[1:]
		}
	}
	return outputs
}

// replay runs a plan's recorded steps on new inputs, and returns the outputs. It reports false if a guard fails, or has
// failed in an earlier replay.
func (s *Store) replay(p *plan, inputs []*Resident) (outputs []*Resident, ok bool) {
	if p.diverged {
		return nil, false
	}
	defer p.finish()
	m := s.Machine
	for i, r := range inputs {
		if r.Host != nil {
			p.inputs[i].store.host = r.Host
		}
	}
	outputs = s.place(p.binding, inputs)
	for i, step := range p.steps {
		m.CurrentNode = p.nodes[i]
		step()
		if p.diverged {
			s.abandon(p, outputs)
			return nil, false
		}
	}
	return p.binding.complete(outputs, p.results), true
}

// abandon ends a replay whose guard has failed.
func (s *Store) abandon(p *plan, outputs []*Resident) {
	if s.Machine.changed {
		abort.Errorf("a shape depends on elements, and has changed after the run has overwritten an input")
	}
	p.steps = nil
	for i, o := range p.binding.outputs {
		if !o.isOnHost && o.target == notAnInput {
			s.Release(outputs[i])
		}
	}
}
