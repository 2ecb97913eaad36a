package pipeline

import (
	"cmp"
	"errors"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/hftokenizer"
	"idlemesh/gpu/model/internal/whisper"
	"idlemesh/gpu/model/onnx"
)

// A Device runs kernels and loads weights from the job's inputs, as guest.Device does.
type Device = whisper.Device

// A meteredDevice adds up the work of the commands that pass through it. It also tells a broken device from a request
// that is at fault, such as one that needs too much memory.
type meteredDevice struct {
	Device
	reference kernel.Reference
	checker   kernel.Checker
	picos     uint64
	broken    error
}

func newMeteredDevice(d Device, reference kernel.Reference) *meteredDevice {
	anySize := func(kernel.Buffer) uint64 { return math.MaxInt64 } // The device checks the bounds.
	return &meteredDevice{Device: d, reference: reference, checker: kernel.Checker{Size: anySize}}
}

func (d *meteredDevice) Submit(list []kernel.Command) (kernel.Event, error) {
	_, picos, err := d.checker.List(list, d.reference)
	if err != nil {
		return 0, err
	}
	event, err := d.Device.Submit(list)
	d.picos, d.broken = d.picos+picos, cmp.Or(d.broken, err)
	return event, err
}

func (d *meteredDevice) Read(b kernel.Buffer, offset uint64, p []byte) error {
	err := d.Device.Read(b, offset, p)
	d.broken = cmp.Or(d.broken, err)
	return err
}

// A countingDevice adds up allocations and computes nothing.
type countingDevice struct{ bytes uint64 }

func (d *countingDevice) Alloc(size uint64) (kernel.Buffer, error) {
	d.bytes += size
	return 1, nil
}

func (d *countingDevice) FromInput(_ string, _, size uint64) (kernel.Buffer, error) {
	return d.Alloc(size)
}
func (*countingDevice) Free(kernel.Buffer)                            {}
func (*countingDevice) Write(kernel.Buffer, uint64, []byte) error     { return nil }
func (*countingDevice) Read(kernel.Buffer, uint64, []byte) error      { return errors.ErrUnsupported }
func (*countingDevice) Submit([]kernel.Command) (kernel.Event, error) { return 0, nil }

// dynamicAllowance is the device memory for the activations of a graph whose clients choose the shapes.
const dynamicAllowance = 256 << 20

// Resources holds what a model needs.
type Resources struct {
	// Memory is the device memory in bytes. It is a guess for a graph with dynamic shapes that does not take texts.
	Memory uint64
	// TokenCost is the mean cost of the kernels for 1,000 tokens of text in a full batch.
	TokenCost kernel.Cost
}

// Estimate traces the model without computing anything, which also checks its weights against its config. The size of
// its files stands in for the weights of a graph that cannot be traced.
func (m *Model) Estimate(fileSize uint64) (r Resources, err error) {
	switch {
	case m.whisper != nil:
		var d countingDevice
		if _, err := m.whisper.NewSession(&d); err != nil {
			return r, err
		}
		r.Memory, err = m.whisper.EncoderMemory()
		r.Memory += d.bytes
	case m.images != nil:
		r.Memory, err = m.estimateImages()
	case m.text != nil:
		r, err = m.estimateTexts(fileSize)
	default:
		r.Memory = m.estimateGraph(fileSize)
	}
	const step = 16 << 20
	r.Memory = (r.Memory/step + 2) * step
	return r, err
}

func (m *Model) estimateTexts(fileSize uint64) (Resources, error) {
	trace := func(rows, length int) (onnx.Estimate, error) {
		return m.graph.Estimate(m.tokenInputs(make([]hftokenizer.Encoding, rows), length)...)
	}
	rows := max(1, batchTokens/m.MaxTokens)
	least, errLeast := trace(1, 1)
	most, err := trace(rows, m.MaxTokens)
	if err := cmp.Or(errLeast, err); err != nil || !most.Fixed {
		return Resources{Memory: m.estimateGraph(fileSize)}, err
	}
	// A session lets its activations take up to twice their peak before it compacts them, and may grow once more.
	activations, tokens := most.Memory-min(least.Memory, most.Memory), uint64(rows*m.MaxTokens)
	return Resources{
		Memory:    most.Memory + 3*activations + 16<<20,
		TokenCost: kernel.Cost{FLOP: 1000 * most.Cost.FLOP / tokens, Bytes: 1000 * most.Cost.Bytes / tokens},
	}, nil
}

// estimateGraph traces a run in which every dynamic dimension is 1.
func (m *Model) estimateGraph(fileSize uint64) uint64 {
	// The runner widens 8-bit weights to float32, and a graph does not say what share of its weights they are.
	guess := 4*fileSize + dynamicAllowance
	var inputs []onnx.Tensor
	var allowance uint64
	for _, in := range m.graph.Inputs {
		t, size := onnx.Tensor{Name: in.Name, Type: in.Type, Shape: slices.Clone(in.Shape)}, in.Type.Size()
		for axis, d := range t.Shape {
			if d < 0 {
				t.Shape[axis] = 1
			}
			if size *= min(t.Shape[axis], 1<<30); size > 64<<20 {
				return guess
			}
		}
		if in.Shape == nil || slices.Contains(in.Shape, -1) {
			allowance = dynamicAllowance
		}
		t.Data = make([]byte, size)
		inputs = append(inputs, t)
	}
	if e, err := m.graph.EstimateFor(m.estimatedTarget(), inputs...); err == nil && e.Fixed {
		return e.Memory + allowance
	}
	return guess
}

// estimatedTarget returns the oldest target that can run the model, which needs the most memory.
func (m *Model) estimatedTarget() onnx.Target {
	if m.precision == kernel.Int8Precision {
		return m.target("", kernel.LatestVersion)
	}
	return onnx.Target{}
}
