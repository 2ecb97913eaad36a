package onnx_test

import (
	"math/rand/v2"
	"testing"

	gpu "idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// A device is a CPU session that records how it is used.
type device struct {
	*gpu.Session
	sizes      map[kernel.Buffer]uint64
	live       int    // buffers
	used, peak uint64 // bytes
	reads      int
	commands   []kernel.Command
}

func newDevice(t testing.TB) *device {
	s := gpu.New(cpu.New(0), 0).Session(0, kernel.Reference{})
	t.Cleanup(func() { s.Close() })
	return &device{Session: s, sizes: map[kernel.Buffer]uint64{}}
}

func (d *device) Alloc(size uint64) (kernel.Buffer, error) {
	b, err := d.Session.Alloc(size)
	if err == nil {
		d.sizes[b], d.live, d.used = size, d.live+1, d.used+size
		d.peak = max(d.peak, d.used)
	}
	return b, err
}

func (d *device) Free(b kernel.Buffer) {
	if d.Session.Free(b) == nil {
		d.live, d.used = d.live-1, d.used-d.sizes[b]
	}
}

func (d *device) Read(b kernel.Buffer, offset uint64, p []byte) error {
	d.reads++
	return d.Session.Read(b, offset, p)
}

func (d *device) Submit(list []kernel.Command) (kernel.Event, error) {
	d.commands = append(d.commands, list...)
	return d.Session.Submit(list)
}

func count(shape []int) int {
	n := 1
	for _, d := range shape {
		n *= d
	}
	return n
}

// random returns normally distributed elements that depend only on the name and the shape.
func random(name string, shape ...int) onnx.Tensor {
	elements := make([]float32, count(shape))
	r := rand.New(rand.NewPCG(uint64(name[0]), uint64(len(elements))))
	for i := range elements {
		elements[i] = float32(r.NormFloat64())
	}
	return onnx.FromFloat32(name, shape, elements)
}

// floatGraph returns a graph from the float32 input x to the float32 output y.
func floatGraph(code string, weights ...onnx.Tensor) onnxtest.Graph {
	return onnxtest.Graph{Inputs: onnxtest.Values(onnx.Float32, "x"), Outputs: onnxtest.Values(onnx.Float32, "y"),
		Code: code, Weights: weights}
}

func load(t *testing.T, g onnxtest.Graph) *onnx.Model {
	t.Helper()
	m, err := onnx.Load(fileOf(g.Model()), func(string) (onnx.File, error) { return fileOf(g.ExternalData()), nil })
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func open(t *testing.T, g onnxtest.Graph) (*onnx.Session, *device) {
	t.Helper()
	d := newDevice(t)
	s, err := load(t, g).NewSession(d)
	if err != nil {
		t.Fatal(err)
	}
	return s, d
}

func run(t *testing.T, s *onnx.Session, inputs ...onnx.Tensor) []onnx.Tensor {
	t.Helper()
	outputs, err := s.Run(inputs...)
	if err != nil {
		t.Fatal(err)
	}
	return outputs
}

func floats(t *testing.T, x onnx.Tensor) []float32 {
	t.Helper()
	elements, err := x.Float32s()
	if err != nil {
		t.Fatal(err)
	}
	return elements
}
