package onnx

import (
	"cmp"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// maxIntegers limits the elements of all tensors in the module's memory, each of which takes eight bytes. A script that
// exceeds it gets an error, instead of making its service run out of memory.
const maxIntegers = array.MaxBytes / 8

type heldTensor struct {
	*machine.Resident
	weight       string // the name of a frozen tensor in the model
	lastReplaced int    // the last run that has had it as an output
}

// A Held describes a tensor of a workspace. Its methods are valid until the workspace changes.
type Held struct {
	ID    uint64
	Type  DataType
	Shape []int
	// Weight is the output of the workspace's model that a frozen tensor stands for. It is empty for any other tensor.
	Weight string

	resident *machine.Resident
}

// Len returns the number of elements.
func (h Held) Len() int { return h.resident.Len() }

// ElementBytes returns the size of a stored element. A bool is stored as the float32 0 or 1.
func (h Held) ElementBytes() int {
	if h.Type == Bool {
		return Float32.Size()
	}
	return h.Type.Size()
}

// OnDevice returns the address of a tensor that is not frozen. It reports false if the tensor is in the module's
// memory, as integers and empty tensors are.
func (h Held) OnDevice() (kernel.Operand, bool) { return h.resident.Elements(), h.resident.Host == nil }

// Bytes encodes a range of the elements of a tensor in the module's memory.
func (h Held) Bytes(first, count int) []byte {
	return h.resident.Host.View([]int{count}, []int{1}, first).Bytes()
}

// SetBytes overwrites the elements of a tensor in the module's memory, from the given one on. They must fit.
func (h Held) SetBytes(first int, data []byte) {
	if count := len(data) / h.ElementBytes(); count > 0 {
		h.resident.Host.Copy(first, array.Decode(h.Type, []int{count}, data), 0, count)
	}
}

func (t *heldTensor) describe(id uint64) Held { return Held{id, t.Type, t.Shape, t.weight, t.Resident} }

func (t *Tensor) decode() *array.Array { return array.Decode(t.Type, t.Shape, t.Data) }

func (w *Workspace) find(id uint64) *heldTensor {
	t, ok := w.tensors.get(id)
	if !ok {
		abort.Errorf("tensor %d does not exist", id)
	}
	return t
}

func (w *Workspace) put(id uint64, t *heldTensor) {
	if t.Host != nil {
		w.integers += t.Host.Len()
	}
	if old, ok := w.tensors.put(id, t); ok {
		w.release(old)
	}
	w.requireRoom(0)
}

func (w *Workspace) release(t *heldTensor) {
	if t.Host != nil {
		w.integers -= t.Host.Len()
	}
	w.store.Release(t.Resident)
}

func (w *Workspace) requireRoom(integers int) {
	if w.integers+integers > maxIntegers {
		abort.Errorf("the integer tensors have more than %d elements; keep large data on the client", maxIntegers)
	}
}

// Find returns the tensor with an ID.
func (w *Workspace) Find(id uint64) (h Held, err error) {
	err = abort.Catch(func() { h = w.find(id).describe(id) })
	return h, err
}

// Tensors returns all tensors in the order of their IDs.
func (w *Workspace) Tensors() []Held {
	all := make([]Held, len(w.tensors))
	for i, t := range w.tensors {
		all[i] = t.value.describe(t.number)
	}
	return all
}

// Create makes a tensor, in place of any with that ID. Its elements are undefined unless isZeroed is set.
func (w *Workspace) Create(id uint64, t DataType, shape []int, isZeroed bool) error {
	w.Free(id)
	return abort.Catch(func() {
		if !t.IsFloat() && t != Bool {
			w.requireRoom(array.Count(shape))
		}
		r := w.store.Empty(t, slices.Clone(shape))
		if isZeroed {
			w.store.Zero(r)
		}
		w.put(id, &heldTensor{Resident: r})
	})
}

// Load makes a tensor from an output of the workspace's model, in place of any with that ID. A frozen tensor keeps the
// weight's 8 or 16 bits, and is read from its file when a run first needs it. It stays so until a run replaces it.
func (w *Workspace) Load(id uint64, name string, isFrozen bool) error {
	w.Free(id)
	return abort.Catch(func() {
		byName := func(x namedWeight, name string) int { return cmp.Compare(x.name, name) }
		i, ok := slices.BinarySearchFunc(w.weights, name, byName)
		if !ok {
			abort.Errorf("the model has no output %q", name)
		}
		load := w.store.Load
		if isFrozen {
			load = w.store.Freeze
		}
		t := &heldTensor{Resident: load(w.weights[i].value)}
		if t.IsFrozen() {
			t.weight = name
		}
		w.put(id, t)
	})
}

// Inspect calls f with a tensor or, if that is frozen, with an ordinary copy that lasts for the call.
func (w *Workspace) Inspect(id uint64, f func(Held) error) error {
	return abort.Catch(func() {
		t := w.find(id)
		if t.IsFrozen() {
			t = &heldTensor{Resident: w.store.Thawed(t.Resident)}
			defer w.store.Release(t.Resident)
		}
		abort.On(f(t.describe(id)))
	})
}

// A Coded is a range of a tensor's elements as one byte each, with the tables that give their values.
type Coded = machine.Coded

// Expand overwrites a range of a float32 tensor on the device with the elements that some codes stand for.
func (w *Workspace) Expand(id uint64, c Coded) error {
	return abort.Catch(func() {
		t := w.find(id)
		if t.IsFrozen() || t.Host != nil || t.Type != Float32 || c.Count > t.Len()-c.First {
			abort.Errorf("tensor %d is frozen, or has no room for %d floats from element %d", id, c.Count, c.First)
		}
		w.store.Expand(t.Resident, c)
	})
}

// Free removes a tensor, if there is one with that ID.
func (w *Workspace) Free(id uint64) {
	if t, ok := w.tensors.remove(id); ok {
		w.release(t)
	}
}
