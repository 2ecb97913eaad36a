package machine

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

const (
	maxPlans     = 1024      // bounds the search for a run's plan
	maxPlanBytes = 16 << 20  // of commands and static tensors that one plan keeps in the module's memory
	maxKeptBytes = 128 << 20 // the same for all plans
	stepBytes    = 256       // allowance for a step's closure and views
)

// A plan is the trace of one run.
type plan struct {
	inputs    []*Value
	steps     []func()
	nodes     []string   // the name of the graph node that recorded each step, for errors
	variables []*storage // their host copies are dropped after each run
	results   []*array.Array
	bytes     int
	large     Products // see Machine.LargeProducts
	diverged  bool     // a guard has failed, so runs with these shapes are no longer replayed
	binding   *binding // nil unless the run is a Store's
}

// step calls do, and records it for replays. The bytes estimate the memory that do keeps alive.
func (m *Machine) step(bytes int, do func()) {
	do()
	m.record(bytes, do)
}

func (m *Machine) record(bytes int, do func()) {
	if p := m.plan; p != nil {
		p.steps = append(p.steps, do)
		p.nodes = append(p.nodes, m.CurrentNode)
		p.bytes += bytes + stepBytes
		if p.bytes > maxPlanBytes {
			m.plan = nil
		}
	}
}

// guard records a check that must hold in a replay for the rest of the trace to be valid.
func (m *Machine) guard(bytes int, holds func() bool) {
	p := m.plan
	m.record(bytes, func() { p.diverged = !holds() })
}

// beginChange notes, for replays too, that the commands from here on change variables.
func (m *Machine) beginChange() {
	if !m.changed {
		m.step(0, func() { m.changed = true })
	}
}

// HasChanged reports whether the last run has changed a variable, or had begun to when it aborted.
func (m *Machine) HasChanged() bool { return m.changed }

// setVariable gives s its host copy for the current run.
func (m *Machine) setVariable(s *storage, a *array.Array) {
	s.host = a
	if m.plan != nil {
		m.plan.variables = append(m.plan.variables, s)
		m.plan.bytes += 8 * s.len // The trace keeps every host copy alive until the run ends.
	}
}

// Run returns the outputs of a computation. It calls trace unless it can replay an earlier call, so trace must be a
// pure function, and the same one every time. The outputs share no memory with the machine or the inputs.
func (m *Machine) Run(inputs []*array.Array, trace func(inputs []*Value) []*Value) []*array.Array {
	p := &plan{}
	m.plan, m.changed = p, false
	if i := slices.IndexFunc(m.plans, func(p *plan) bool { return p.accepts(inputs) }); i >= 0 {
		old := m.plans[i]
		m.plans = slices.Insert(slices.Delete(m.plans, i, i+1), 0, old)
		m.plan = nil // If the replay fails, another trace would risk paying for part of every later run twice.
		if results, ok := old.replay(inputs); ok {
			m.LargeProducts = m.LargeProducts.Add(old.large)
			return results
		}
	}
	defer func(constants int) { m.hostBytes = constants }(m.hostBytes)
	m.beginTrace()
	for _, a := range inputs {
		s := m.newStorage(storage{host: a, variable: true, heavy: a.Type.IsFloat()})
		p.inputs, p.variables = append(p.inputs, newValue(a.Type, slices.Clone(a.Shape), s)), append(p.variables, s)
	}
	m.inputs, m.inputHash = p.inputs, nil
	for _, v := range trace(p.inputs) {
		read := m.exporter(v)
		m.step(staticBytes(v), func() { p.results = append(p.results, read()) })
	}
	m.endTrace()
	return p.finish()
}

func (m *Machine) beginTrace() {
	if m.arena.isWasteful() {
		m.Trim()
	}
	m.arena.reset() // An earlier run may have aborted.
	m.narrow.copies = nil
	m.pending, m.patches, m.cost, m.unused = nil, nil, kernel.Cost{}, nil
	for _, v := range m.variables { // An earlier run may have left a copy, and a later one changed the variable.
		v.value.store.host, v.value.store.guessed = nil, false
	}
}

func (m *Machine) endTrace() {
	m.flush()
	if m.plan != nil {
		m.keep(m.plan)
	}
	m.plan, m.unused = nil, nil
}

// keep adds a plan, and evicts the least recently used ones that no longer fit. Dynamic padding gives hundreds of
// shapes, and tracing one again can take longer than a GPU needs for the run.
func (m *Machine) keep(p *plan) {
	m.plans = slices.Insert(m.plans, 0, p)
	bytes := 0
	for i, kept := range m.plans {
		bytes += kept.bytes
		if i == maxPlans || bytes > maxKeptBytes {
			m.plans = slices.Delete(m.plans, i, len(m.plans))
			return
		}
	}
}

func (p *plan) accepts(inputs []*array.Array) bool {
	return slices.EqualFunc(p.inputs, inputs, func(v *Value, a *array.Array) bool {
		return v.Type == a.Type && slices.Equal(v.Shape, a.Shape)
	})
}

// replay returns the outputs, unless a guard fails now or has failed before.
func (p *plan) replay(inputs []*array.Array) (results []*array.Array, ok bool) {
	defer p.finish()
	for i, a := range inputs {
		p.inputs[i].store.host = a
	}
	next := 0
	err := abort.Catch(func() {
		for ; next < len(p.steps) && !p.diverged; next++ {
			p.steps[next]()
		}
	})
	if err != nil {
		abort.Errorf("node %q: %w", p.nodes[next], err)
	}
	if p.diverged {
		p.steps, p.nodes = nil, nil
	}
	return p.results, !p.diverged
}

func (p *plan) finish() (results []*array.Array) {
	for _, s := range p.variables {
		s.host = nil
	}
	results, p.results = p.results, nil
	return results
}

// Trim drops the plans together with the arena that their commands refer to.
func (m *Machine) Trim() {
	m.plans = nil
	m.arena.release()
}

// dropOutgrown frees the chunks that are too small for a new block, together with all plans, which may refer to them.
// The tensors of a decoder double from layer to layer, so its chunks would otherwise take twice its peak.
func (m *Machine) dropOutgrown(size uint64) {
	if !m.DropsOutgrown {
		return
	}
	for _, chunk := range m.arena.outgrown(size) {
		m.flush()
		m.plans, m.plan = nil, nil
		m.arena.releaseIdle(chunk)
	}
}

// staticBytes returns the host memory that a plan keeps alive by referring to v.
func staticBytes(v *Value) int {
	if v == nil || v.store.variable || v.store.constant {
		return 0
	}
	return 8 * v.store.len
}
