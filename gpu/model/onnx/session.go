package onnx

import (
	"errors"
	"slices"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/internal/runner/ops"
	"idlemesh/gpu/kernel"
)

// A Device runs kernels. If it also has the FromInput method of guest.Device, large weights bypass the module's memory
// and stay cached on the device for the tenant's next job.
type Device interface {
	kernel.Device
	Free(kernel.Buffer)
}

// ErrNotFinite is wrapped by the error of a run that would have made a variable NaN or infinite.
var ErrNotFinite = machine.ErrNotFinite

var (
	errClosed     = errors.New("the session is closed")
	errOldForInt8 = errors.New("int8 needs version 7 of the kernel table; set Kernels to guest.KernelVersion()")
)

// A Session is a model that is ready to run on one device.
type Session struct {
	model   *Model
	machine *machine.Machine
	program *ops.Program
	torn    bool // a run has failed after it had begun to change variables
	// The unmarked field is set if the device does not support markScratch, so that snapshots are larger.
	unmarked bool
}

// NewSession optimises the model for a device. Weights are loaded by the first run that needs them.
func (m *Model) NewSession(d Device) (*Session, error) { return m.NewSessionFor(Target{}, d) }

// NewSessionFor returns a session on d whose commands suit the given target. Those of NewSession suit a CPU.
func (m *Model) NewSessionFor(t Target, d Device) (*Session, error) {
	return m.newSession(t.newMachine(d))
}

func (m *Model) newSession(on *machine.Machine) (*Session, error) {
	if err := m.checkOperators(); err != nil {
		return nil, err
	}
	if on.Int8 && !on.Kernels.Has(kernel.GemmRotated) {
		return nil, errOldForInt8
	}
	// A script's graphs are traced once for many steps, so tracing them again costs little.
	on.DropsOutgrown = m.IsScripted()
	on.Decodes = m.CanEndEarly()
	s := &Session{model: m, machine: on}
	if err := abort.Catch(func() { s.program = ops.Compile(on, m.source) }); err != nil {
		on.Close()
		return nil, err
	}
	return s, nil
}

// Run returns all outputs in the order of Model.Outputs. It does not retain the inputs, and the session stays usable
// after an error. A run is fastest if a recent one had inputs of the same shapes, because it then replays its commands.
func (s *Session) Run(inputs ...Tensor) ([]Tensor, error) {
	x, err := s.Start(inputs...)
	var outputs []Tensor
	for err == nil && !x.Done() {
		outputs, err = x.Step()
	}
	return outputs, err
}

// evaluate runs the graph once.
func (s *Session) evaluate(inputs []*array.Array) ([]Tensor, error) {
	var outputs []Tensor
	err := abort.Catch(func() {
		for i, a := range s.machine.Run(inputs, s.program.Run) {
			want := s.model.Outputs[i]
			if want.Type.IsFloat() && a.Type.IsFloat() { // Fusion drops casts between floating-point types.
				a = a.Cast(want.Type)
			}
			outputs = append(outputs, tensorOf(want.Name, a))
		}
	})
	if err != nil {
		s.torn = s.torn || s.machine.HasChanged()
		return nil, err
	}
	s.unmarked = markScratch(s.machine.Device(), s.machine.TakeScratch(), s.unmarked)
	return outputs, nil
}

// IsConsistent reports whether the variables are as the last successful run has left them.
func (s *Session) IsConsistent() bool { return !s.torn }

// State passes the current value of each variable that a run has used to f, until f fails. It leaves out the variables
// whose names start with a dot, which are scratch space such as accumulated gradients.
func (s *Session) State(f func(Tensor) error) error { return s.export(s.savedVariables(), f, nil) }

// StateOnDevice passes the same variables to f as State, except that it does not download the float32 ones. It passes
// those to onDevice without their data, and with the place and the size in bytes of their elements.
func (s *Session) StateOnDevice(f func(Tensor) error, onDevice func(Tensor, kernel.Operand, uint64) error) error {
	return s.export(s.savedVariables(), f, onDevice)
}

// export passes each variable to f, after downloading it. If onDevice is not nil, a float32 variable on the device goes
// to onDevice instead, with its address and size.
func (s *Session) export(
	variables []machine.Variable, f func(Tensor) error, onDevice func(Tensor, kernel.Operand, uint64) error,
) error {
	return abort.Catch(func() {
		for _, v := range variables {
			if shape, elements, ok := v.Float32s(); ok && onDevice != nil {
				header := Tensor{v.Name, Float32, slices.Clone(shape), nil}
				abort.On(onDevice(header, elements, 4*uint64(array.Count(shape))))
				continue
			}
			abort.On(f(tensorOf(v.Name, s.machine.Export(v))))
		}
	})
}

// A Variable locates a tensor that stays on the device between runs. Its elements are float32, except that a
// training job's float64 and its integers of 32 or 64 bits take 8 bytes.
type Variable struct {
	Name     string
	Elements kernel.Operand
	Size     uint64 // in bytes
}

// IsSaved reports whether the variable is part of Session.State.
func (v Variable) IsSaved() bool { return !strings.HasPrefix(v.Name, ".") }

// Variables lists the variables that runs have used, sorted by name. The caller may read and write their elements
// between runs.
func (s *Session) Variables() []Variable {
	_ = abort.Catch(s.machine.ShareVariables) // A device that has failed also fails the caller's next access.
	return locate(s.machine.Variables())
}

// CreateVariables gives the main graph's variables their initial values, which otherwise the first run does. It leaves
// existing variables as they are.
func (s *Session) CreateVariables() error {
	if s.program == nil {
		return errClosed
	}
	return abort.Catch(s.program.CreateVariables)
}

func locate(variables []machine.Variable) (all []Variable) {
	for _, v := range variables {
		_, elements, _ := v.Float32s()
		all = append(all, Variable{v.Name, elements, v.Size()})
	}
	slices.SortStableFunc(all, func(a, b Variable) int { return strings.Compare(a.Name, b.Name) })
	return all
}

func (s *Session) savedVariables() []machine.Variable {
	isScratch := func(v machine.Variable) bool { return !Variable{Name: v.Name}.IsSaved() }
	return slices.DeleteFunc(slices.Clone(s.machine.Variables()), isScratch)
}

// Recycle lets later runs reuse the memory of outputs that Run has returned, which saves garbage collections. The
// caller must not use their data afterwards, nor a slice from Float32s, which shares it.
func (s *Session) Recycle(outputs ...Tensor) {
	for _, t := range outputs {
		if t.Type == Float32 && len(t.Data) > 0 {
			s.machine.Recycle(array.Decode(Float32, []int{len(t.Data) / 4}, t.Data[:len(t.Data)&^3]).F)
		}
	}
}

// Trim frees the device memory of intermediate results, so that what later runs need does not depend on the earlier
// ones. Those runs are traced again.
func (s *Session) Trim() { s.machine.Trim() }

// Close frees the session's device memory.
func (s *Session) Close() {
	s.machine.Close()
	s.program = nil
}
