package ops

import (
	"cmp"
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/graph"
	"idlemesh/gpu/internal/runner/machine"
)

// A training step keeps the activations of its forward pass for its backward pass. If they outgrow a budget, the runner
// evicts some, and runs the nodes that made them again just before their next use. Operators are pure functions, so no
// bit changes. The choice follows dynamic tensor rematerialization (Kirisame et al., 2021), except that the future uses
// are known, and that no node runs more than twice.
//
// The attribute "memory" of a RequireFinite node turns this on for the nodes before it, none of which may change a
// variable. It is the budget in bytes for weights, variables and live intermediate results. The choice depends only on
// the graph and on the shapes, so a dry run makes the same one as every node.

const (
	// Intermediate results may always take this fraction of the budget. Beyond it, the cheap ones are evicted.
	reservedFraction = 8
	// passWork is the cost of writing a byte of a result and reading its operands, in FLOP.
	passWork = 32
	// cheapWork is the most FLOP for each freed byte that count as cheap. It covers a few elementwise operators, a
	// normalisation or attention scores, but no linear layer.
	cheapWork = 256
	// maxRepeated is the most nodes on which the recomputation of one value may depend.
	maxRepeated = 512
	// A value is evicted only if its next use is at least this fraction of the nodes away.
	horizonFraction = 32
	// One use may bring back evicted values up to this fraction of all live bytes. The limit leaves checkpoints between
	// the layers even if the budget cannot be met.
	segmentFraction = 4
)

// A recomputer runs the steps of a routine within a budget.
type recomputer struct {
	*Program
	routine *routine
	nodes   []nodeState // by position
	vars    []varState  // from the routine's first variable on
	first   graph.Var

	now, end          int // positions of the current step, and of RequireFinite
	cheapLimit, limit int // live bytes beyond which cheap values, or any, are evicted
	nextRound         int // live bytes at which to look for values to evict
	search            int // the number of the current call of plan
}

type nodeState struct {
	work       int
	repeatable bool
	pending    bool // it will run again, and holds its inputs until then
	search     int  // that has last visited it
}

type varState struct {
	producer int   // position, or -1 for an input
	uses     []int // positions in ascending order
	holds    int   // by pending nodes
	heldFor  int   // the earliest position at which one of those may run
	behind   int   // the most evicted bytes that come back with one of those
	evicted  int   // bytes that its eviction has freed
	// last is its value even after its release. It stays valid while another view keeps its memory.
	last *value
}

// A resident is a range of device memory with the live variables that view it.
type resident struct {
	machine.Extent
	vars   []graph.Var
	search int // that has last counted it
}

// An eviction is the plan to free one resident.
type eviction struct {
	*resident
	nodes   []int // that must run again
	nextUse int
	work    int // of the nodes that are not pending yet
	freed   int // its bytes, less those of the values that must stay longer in its place
	segment int // evicted bytes that come back with it
}

// newRecomputer returns nil if the routine has no budget.
func (p *Program) newRecomputer(r *routine) *recomputer {
	end := slices.IndexFunc(r.steps, func(s step) bool { return s.Op == requireFiniteOp })
	if end < 0 || r.steps[end].Int("memory", 0) <= 0 {
		return nil
	}
	rc := &recomputer{Program: p, routine: r, nodes: make([]nodeState, len(r.steps)), end: end}
	rc.index()
	var outside []*value
	for _, s := range r.steps {
		for _, v := range s.In {
			outside = append(outside, p.values[v])
		}
	}
	budget := r.steps[end].Int("memory", 0)
	rc.cheapLimit = budget / reservedFraction
	rc.limit = max(rc.cheapLimit, budget-p.machine.PersistentBytes(outside))
	rc.nextRound = rc.cheapLimit
	return rc
}

// index finds the producer and the uses of each variable that the routine defines.
func (rc *recomputer) index() {
	r := rc.routine
	defined := slices.Clone(r.inputs)
	for _, s := range r.steps {
		defined = append(defined, s.Out...)
	}
	defined = slices.DeleteFunc(defined, func(v graph.Var) bool { return v == 0 })
	rc.first = slices.Min(defined)
	rc.vars = make([]varState, slices.Max(defined)-rc.first+1)
	for _, v := range defined {
		rc.vars[v-rc.first] = varState{producer: -1, uses: []int{}}
	}
	use := func(vars []graph.Var, position int) {
		for _, v := range vars {
			if state := rc.state(v); state != nil {
				state.uses = append(state.uses, position)
			}
		}
	}
	for i, s := range r.steps {
		use(s.Reads(), i)
		for _, v := range s.Out {
			if v != 0 {
				rc.state(v).producer = i
			}
		}
		rc.nodes[i].repeatable = len(s.Graphs) == 0 && !isRandom(s.Op)
	}
	use(r.outputs, len(r.steps))
}

// state returns nil for a constant, or a value of an enclosing graph.
func (rc *recomputer) state(v graph.Var) *varState {
	if i := int(v - rc.first); i >= 0 && i < len(rc.vars) && rc.vars[i].uses != nil {
		return &rc.vars[i]
	}
	return nil
}

func (s *varState) lastUse() int {
	if len(s.uses) == 0 {
		return -1
	}
	return s.uses[len(s.uses)-1]
}

// nextUse returns the first position after now at which a node may read the variable.
func (s *varState) nextUse(now int) int {
	next := math.MaxInt
	if i, _ := slices.BinarySearch(s.uses, now+1); i < len(s.uses) {
		next = s.uses[i]
	}
	if s.holds > 0 {
		next = min(next, s.heldFor)
	}
	return next
}

// run runs the routine's steps in order. Before each step it recomputes the evicted values that the step reads. After a
// step that precedes RequireFinite, it evicts values if too many bytes are live.
func (rc *recomputer) run() {
	isHeld := func(v graph.Var) bool { return rc.state(v).holds > 0 }
	for i, s := range rc.routine.steps {
		rc.now = i
		rc.restore(s.Reads())
		s.dying = slices.DeleteFunc(slices.Clone(s.dying), isHeld)
		rc.nodes[i].work = rc.measure(&s)
		if i < rc.end && rc.machine.LiveBytes() > rc.nextRound {
			rc.evictSome()
		}
	}
}

// measure executes a step, and returns its work.
func (rc *recomputer) measure(s *step) int {
	before := rc.machine.Work()
	rc.execute(s)
	work, bytes := rc.machine.Work()-before, 0
	for _, v := range s.Out {
		if extent, ok := rc.values[v].Extent(); ok {
			rc.state(v).last = rc.values[v]
			bytes += extent.Bytes
		}
	}
	if work == 0 { // The results are views.
		return 0
	}
	return work + passWork*bytes
}

// restore runs the pending nodes on which the evicted ones of some variables depend.
func (rc *recomputer) restore(vars []graph.Var) {
	var order []int
	add := func(vars []graph.Var) {
		for _, v := range vars {
			if s := rc.state(v); s != nil && rc.values[v] == nil && s.producer >= 0 && rc.nodes[s.producer].pending {
				rc.nodes[s.producer].pending = false
				order = append(order, s.producer)
			}
		}
	}
	add(vars)
	for i := 0; i < len(order); i++ {
		add(rc.routine.steps[order[i]].In)
	}
	slices.Sort(order)
	for _, i := range order {
		rc.repeat(i)
	}
}

// repeat runs a node again for those of its results that are missing and needed.
func (rc *recomputer) repeat(position int) {
	s := rc.routine.steps[position]
	isDead := func(state *varState) bool { return state.holds == 0 && state.lastUse() < rc.now }
	node := *s.Node
	node.Out = make([]graph.Var, len(s.Out))
	for i, v := range s.Out {
		if v != 0 && rc.values[v] == nil && !isDead(rc.state(v)) {
			node.Out[i] = v
			rc.state(v).evicted = 0
		}
	}
	s.Node, s.dying = &node, nil
	for _, v := range s.In {
		if state := rc.state(v); state != nil {
			state.holds--
			if isDead(state) {
				s.dying = append(s.dying, v)
			}
		}
	}
	rc.measure(&s)
	rc.nodes[position].repeatable = false
}

// evictSome frees somewhat more than the limits require, so that searches are rare.
func (rc *recomputer) evictSome() {
	const slack = 16
	residents := rc.residents()
	var plans []*eviction
	for i := range residents {
		if e := rc.plan(&residents[i], residents); e != nil {
			e.nodes = nil // Earlier evictions will change them.
			plans = append(plans, e)
		}
	}
	slices.SortStableFunc(plans, func(a, b *eviction) int { return cmp.Compare(rc.score(a), rc.score(b)) })

	isOver := rc.machine.LiveBytes() > rc.limit
	isWanted := func(e *eviction) bool {
		live := rc.machine.LiveBytes()
		return isOver && live > rc.limit-rc.limit/slack ||
			e.work <= cheapWork*e.freed && live > rc.cheapLimit-rc.cheapLimit/slack
	}
	for _, old := range plans {
		if !isWanted(old) {
			continue
		}
		if e := rc.plan(old.resident, residents); e != nil && isWanted(e) {
			rc.evict(e)
		}
	}
	live := rc.machine.LiveBytes()
	rc.nextRound = live + live/slack
	if live <= rc.limit {
		rc.nextRound = min(rc.nextRound, rc.limit)
	}
}

// score is the work of an eviction for each byte and position that it saves.
func (rc *recomputer) score(e *eviction) float64 {
	return float64(e.work) / float64(e.freed) / float64(e.nextUse-rc.now)
}

// residents returns the device memory of the live variables, sorted by address.
func (rc *recomputer) residents() (list []resident) {
	for i := range rc.vars {
		v := rc.first + graph.Var(i)
		if extent, ok := rc.values[v].Extent(); ok && rc.state(v) != nil {
			list = append(list, resident{Extent: extent, vars: []graph.Var{v}})
		}
	}
	slices.SortStableFunc(list, func(a, b resident) int { return cmp.Compare(a.ID, b.ID) })
	merged := list[:0]
	for _, r := range list {
		if last := len(merged) - 1; last >= 0 && merged[last].ID == r.ID {
			merged[last].vars = append(merged[last].vars, r.vars...)
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}

// plan returns what evicting a resident takes, or nil if that is impossible or saves nothing.
func (rc *recomputer) plan(r *resident, residents []resident) *eviction {
	if extent, _ := rc.values[r.vars[0]].Extent(); extent.References != len(r.vars) {
		return nil // Something else holds it too.
	}
	rc.search++
	e := &eviction{resident: r, nextUse: math.MaxInt, freed: r.Bytes, segment: r.Bytes}
	behind := 0
	for _, v := range r.vars {
		state := rc.state(v)
		e.nextUse, behind = min(e.nextUse, state.nextUse(rc.now)), max(behind, state.behind)
		if state.nextUse(rc.now) >= rc.end || !rc.require(e, state) {
			return nil
		}
	}
	e.segment += behind
	if e.nextUse-rc.now <= rc.end/horizonFraction {
		return nil
	}
	for i := 0; i < len(e.nodes); i++ {
		for _, v := range rc.routine.steps[e.nodes[i]].In {
			if !rc.planInput(e, v, residents) {
				return nil
			}
		}
	}
	if e.freed <= 0 || e.segment > max(2*r.Bytes, rc.machine.LiveBytes()/segmentFraction) {
		return nil
	}
	return e
}

// planInput adds an input of a repeated node to an eviction, and reports whether that can be had.
func (rc *recomputer) planInput(e *eviction, v graph.Var, residents []resident) bool {
	state := rc.state(v)
	if state == nil {
		return true
	}
	extent, onDevice := cmp.Or(rc.values[v], state.last).Extent()
	if !onDevice && rc.values[v] != nil {
		return true
	}
	if !onDevice || extent.ID == e.ID {
		return rc.require(e, state)
	}
	byID := func(r resident, id int) int { return cmp.Compare(r.ID, id) }
	i, found := slices.BinarySearchFunc(residents, extent.ID, byID)
	if !found || residents[i].search == rc.search {
		return true
	}
	residents[i].search = rc.search
	stays := func(v graph.Var) bool { return rc.state(v).holds > 0 || rc.state(v).lastUse() >= e.nextUse }
	if !slices.ContainsFunc(residents[i].vars, stays) {
		e.freed -= extent.Bytes
	}
	return true
}

// require adds the producer of a variable to an eviction, and reports whether it can run again.
func (rc *recomputer) require(e *eviction, state *varState) bool {
	if state.producer < 0 || !rc.nodes[state.producer].repeatable || len(e.nodes) == maxRepeated {
		return false
	}
	if n := &rc.nodes[state.producer]; n.search != rc.search {
		n.search = rc.search
		e.nodes = append(e.nodes, state.producer)
		e.segment += state.evicted
		if !n.pending {
			e.work += n.work
		}
	}
	return true
}

// evict frees the values of e, and marks the nodes that made them as pending, which means that they must run again. It
// holds the inputs of those nodes until then.
func (rc *recomputer) evict(e *eviction) {
	mark := rc.machine.Mark()
	rc.drop(e.vars)
	rc.machine.Collect(mark)
	rc.state(e.vars[0]).evicted = e.Bytes
	for _, position := range e.nodes {
		n := &rc.nodes[position]
		for _, v := range rc.routine.steps[position].In {
			if rc.state(v) != nil {
				rc.hold(v, e, !n.pending)
			}
		}
		n.pending = true
	}
}

// hold keeps an input of a pending node until that has run.
func (rc *recomputer) hold(v graph.Var, e *eviction, isNew bool) {
	state := rc.state(v)
	if state.holds == 0 {
		state.heldFor, state.behind = e.nextUse, 0
	}
	if isNew {
		state.holds++
	}
	state.heldFor, state.behind = min(state.heldFor, e.nextUse), max(state.behind, e.segment)
	if _, isValid := state.last.Extent(); isValid && rc.values[v] == nil {
		rc.define(v, state.last)
	}
}
