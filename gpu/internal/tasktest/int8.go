package tasktest

import (
	"bytes"
	"fmt"
	"io"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// int8Step is a step of SGD on two linear layers with a norm and attention between them, as the Python client would
// trace it. The second layer is frozen.
const int8Step = `w = idlemesh.Variable initial
	h = aten.mm x w args=self|mat2; n = idlemesh.RMSNorm h args=input eps=0.001
	q = aten.view n args=self shape=[1,2,130,68]; o = idlemesh.Attention q q q args=query|key|value causal=1 dropout=0.0 scale=0.1
	attended = aten.view o args=self shape=[130,136]; a = aten.tanh attended args=self
	p = aten.mm a frozen args=self|mat2
	miss = aten.sub p target args=self|other; squares = aten.mul miss miss args=self|other
	loss = aten.sum squares args=self
	back = aten.t frozen args=self; da = aten.mm miss back args=self|mat2
	flat = aten.tanh_backward da a args=grad_output|output; do = aten.view flat args=self shape=[1,2,130,68]
	dq,dk,dv = idlemesh.AttentionBackward do q q q args=gradient|query|key|value causal=1 dropout=0.0 scale=0.1
	all = idlemesh.Expression dq dk dv program=x0|x1|add|x2|add; dn = aten.view all args=self shape=[130,136]
	dh = idlemesh.RMSNormBackward dn h args=gradient|input eps=0.001
	inputs = aten.t x args=self; dw = aten.mm inputs dh args=self|mat2
	y = idlemesh.SGD loss w dw settings`

// freeing adapts a session to onnx.Device.
type freeing struct{ *device.Session }

func (d freeing) Free(b kernel.Buffer) { _ = d.Session.Free(b) }

// pattern returns a matrix whose elements are spread over ±scale, and are the same on every platform.
func pattern(name string, scale float32, rows, columns int) onnx.Tensor {
	elements, state := make([]float32, rows*columns), uint32(name[0])
	for i := range elements {
		state = state*1664525 + 1013904223
		elements[i] = scale * float32(int16(state>>16)) / (1 << 15)
	}
	return onnx.FromFloat32(name, []int{rows, columns}, elements)
}

// TrainInt8 trains a tiny traced model in int8, with the commands for a backend of that name. It returns the bytes of
// the losses and of the final weights, or an error if the loss has not fallen.
func TrainInt8(b device.Backend, backend string, steps int) ([]byte, error) {
	const tokens, inputs, hidden, outputs = 130, 128, 136, 129
	file := onnxtest.Graph{
		Inputs: onnxtest.Values(onnx.Float32, "x", "settings"), Outputs: onnxtest.Values(onnx.Float32, "y"), Code: int8Step,
		Weights: []onnx.Tensor{pattern("initial", 0.1, inputs, hidden), pattern("frozen", 0.1, hidden, outputs),
			pattern("target", 1, tokens, outputs)},
	}.Model()
	model, err := onnx.Load(onnx.File{SectionReader: io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file)))}, nil)
	if err != nil {
		return nil, err
	}
	device := freeing{device.New(b, 0).Session(0, kernel.Reference{})}
	defer device.Close()
	target := onnx.Target{Backend: backend, Kernels: kernel.LatestVersion, Precision: kernel.Int8Precision}
	session, err := model.NewSessionFor(target, device)
	if err != nil {
		return nil, err
	}
	settings := onnx.FromFloat32("settings", []int{3}, []float32{0.003, 0, 0})
	var result []byte
	var losses []float32
	for range steps {
		out, err := session.Run(pattern("x", 1, tokens, inputs), settings)
		if err != nil {
			return nil, err
		}
		loss, _ := out[0].Float32s()
		result, losses = append(result, out[0].Data...), append(losses, loss[0])
	}
	if !(losses[steps-1] < losses[0]) {
		return nil, fmt.Errorf("the loss has not fallen: %v", losses)
	}
	err = session.State(func(t onnx.Tensor) error {
		result = append(result, t.Data...)
		return nil
	})
	return result, err
}
