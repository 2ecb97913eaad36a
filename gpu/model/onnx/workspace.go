package onnx

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/internal/runner/ops"
	"idlemesh/gpu/internal/runner/proto"
	"idlemesh/gpu/kernel"
)

// A Workspace holds numbered tensors on one device, and runs numbered graphs on them. A graph replays its commands on
// any tensors of the types and shapes that it has had before. A Workspace is not safe for concurrent use.
type Workspace struct {
	device  Device
	store   *machine.Store
	weights []namedWeight // sorted
	graphs  numbered[*workspaceGraph]
	tensors numbered[*heldTensor]

	programs int // that have been compiled
	runs     int
	integers int // elements in the module's memory
	isTorn   bool
	unmarked bool // the device does not support MarkScratch
}

type namedWeight struct {
	name  string
	value *machine.Value
}

type workspaceGraph struct {
	model   *Model
	program *ops.Program
	serial  int
}

// A NodeError says why a workspace could not compile or run a graph.
type NodeError struct {
	// Node is the name of the node that has failed, or empty.
	Node string
	Err  error
}

func (e *NodeError) Error() string {
	if e.Node == "" {
		return e.Err.Error()
	}
	return fmt.Sprintf("node %q: %v", e.Node, e.Err)
}

func (e *NodeError) Unwrap() error { return e.Err }

// NewWorkspace returns an empty workspace, which can load the outputs of m as tensors. The model must have no inputs.
func (m *Model) NewWorkspace(t Target, d Device) (*Workspace, error) {
	if len(m.Inputs) > 0 {
		return nil, errors.New("the model of a service holds only its weights, and so cannot have inputs")
	}
	if err := errors.Join(m.checkOperators(), t.check()); err != nil {
		return nil, err
	}
	w := &Workspace{device: d, store: machine.NewStore(d)}
	t.configure(w.store.Machine)
	_, loadsFiles := d.(machine.InputDevice)
	err := abort.Catch(func() {
		for i, v := range ops.Compile(w.store.Machine, m.sourceFor(loadsFiles)).Run(nil) {
			w.weights = append(w.weights, namedWeight{m.Outputs[i].Name, v})
		}
	})
	slices.SortStableFunc(w.weights, func(a, b namedWeight) int { return cmp.Compare(a.name, b.name) })
	return w, err
}

// sourceFor returns the model's graph for a device that can or cannot load its files.
func (m *Model) sourceFor(loadsFiles bool) ops.Source {
	source := m.source
	source.Weight = func(t *proto.Tensor) machine.Weight {
		w := m.weight(t)
		w.IsStaged = !loadsFiles
		return w
	}
	return source
}

// Define compiles a model without external data, in place of any graph with that number. It retains the file. The
// error is a *NodeError.
func (w *Workspace) Define(graph uint64, file []byte) error {
	w.Forget(graph)
	model, err := Load(File{SectionReader: io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file)))}, nil)
	if err == nil {
		err = model.checkOperators()
	}
	if err == nil && ops.HasState(model.source.Graph) {
		err = errors.New("a graph of a service keeps its state in tensors, and so cannot have variables")
	}
	if err != nil {
		return &NodeError{Err: err}
	}
	return w.inNode(func() {
		w.programs++
		w.graphs.put(graph, &workspaceGraph{model, ops.Compile(w.store.Machine, model.sourceFor(false)), w.programs})
	})
}

// inNode calls do, and blames its error on the machine's current node.
func (w *Workspace) inNode(do func()) error {
	m := w.store.Machine
	m.CurrentNode = ""
	err := abort.Catch(do)
	if err == nil {
		return nil
	}
	// A trace wraps the error with the node's name, and a replay does not.
	if strings.Contains(err.Error(), fmt.Sprintf("node %q: ", m.CurrentNode)) {
		err = cmp.Or(errors.Unwrap(err), err)
	}
	return &NodeError{m.CurrentNode, err}
}

// Forget frees a graph, if there is one with that number.
func (w *Workspace) Forget(graph uint64) {
	if g, ok := w.graphs.remove(graph); ok {
		w.store.Forget(g.serial, g.program.Constants())
	}
}

// An Argument is an input of Workspace.Run.
type Argument struct {
	ID uint64
	// Host is the input in place of the tensor with the ID, unless it is nil. It exists only for this run.
	Host *Tensor
}

// Run stores a graph's outputs in the tensors with the given IDs, as if all at once after it has read its inputs. A
// node with the attribute in_place may change an input that is also an output. The error is a *NodeError, after which
// the workspace must run no more graphs.
func (w *Workspace) Run(graph uint64, inputs []Argument, outputs []uint64) error {
	return w.inNode(func() {
		g, ok := w.graphs.get(graph)
		if !ok {
			abort.Errorf("graph %d is not defined", graph)
		}
		if len(inputs) != len(g.model.Inputs) || len(outputs) != len(g.model.Outputs) {
			abort.Errorf("the graph has %d inputs and %d outputs, not %d and %d",
				len(g.model.Inputs), len(g.model.Outputs), len(inputs), len(outputs))
		}
		replaced := w.replacedBy(outputs)
		bound := w.bind(g.model, inputs)
		isDone := false
		defer func() { w.isTorn = w.isTorn || !isDone && w.store.Machine.HasChanged() }()
		results := w.store.Run(g.serial, bound, replaced, g.program.Run)
		isDone = true
		for i, r := range results {
			if r != replaced[i] {
				w.put(outputs[i], &heldTensor{Resident: r})
			}
		}
	})
}

// replacedBy returns the existing tensor for each output ID, or nil. It turns a frozen tensor, which is a constant
// weight, into an ordinary one, because the run may change it.
func (w *Workspace) replacedBy(outputs []uint64) []*machine.Resident {
	w.runs++
	replaced := make([]*machine.Resident, len(outputs))
	for i, id := range outputs {
		t, ok := w.tensors.get(id)
		if !ok {
			continue
		}
		if t.IsFrozen() {
			t = &heldTensor{Resident: w.store.Thawed(t.Resident)}
			w.put(id, t)
		}
		if t.lastReplaced == w.runs {
			abort.Errorf("tensor %d is given twice as an output", id)
		}
		t.lastReplaced = w.runs
		replaced[i] = t.Resident
	}
	return replaced
}

// bind looks up the tensors for a run's inputs, and aborts if one has a type or shape that the graph does not take.
func (w *Workspace) bind(model *Model, inputs []Argument) []*machine.Resident {
	bound := make([]*machine.Resident, len(inputs))
	for i, in := range inputs {
		if in.Host != nil {
			bound[i] = machine.HostInput(in.Host.decode())
		} else {
			bound[i] = w.find(in.ID).Resident
		}
		want := &model.Inputs[i]
		if have := (Tensor{Type: bound[i].Type, Shape: bound[i].Shape}); want.Type != 0 && !want.admits(have) {
			abort.Errorf("input %q is %v, but the graph takes %v", want.Name, have.info(), want)
		}
	}
	return bound
}

// Device returns the workspace's device.
func (w *Workspace) Device() Device { return w.device }

// Traces returns the number of runs that could not replay an earlier one's commands.
func (w *Workspace) Traces() int { return w.store.Traces }

// IsConsistent reports whether the tensors are as the last successful call has left them.
func (w *Workspace) IsConsistent() bool { return !w.isTorn }

// Tidy frees memory that is no longer needed, which keeps the next snapshot small. Call it after each group of runs.
func (w *Workspace) Tidy() {
	w.store.Age()
	w.unmarked = markScratch(w.device, w.store.Machine.TakeScratch(), w.unmarked)
}

// Clear frees all tensors, all graphs and the memory of intermediate results.
func (w *Workspace) Clear() {
	w.store.Machine.Trim() // Without plans, freeing a frozen tensor needs no search.
	for _, t := range w.tensors {
		w.release(t.value)
	}
	for _, g := range w.graphs {
		w.store.Forget(g.value.serial, g.value.program.Constants())
	}
	w.tensors, w.graphs = nil, nil
	w.store.Trim()
}

// markScratch tells a device which buffers hold only intermediate results, so that snapshots can leave them out. It
// does nothing if the device lacks guest.Device's method for that, or has refused before. It reports whether the device
// has refused.
func markScratch(device Device, buffers []kernel.Buffer, hasRefused bool) bool {
	d, ok := device.(interface{ MarkScratch(kernel.Buffer) error })
	for _, b := range buffers {
		hasRefused = !ok || hasRefused || d.MarkScratch(b) != nil
	}
	return hasRefused
}
