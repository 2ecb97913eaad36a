package whisper

import (
	"cmp"
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/onnxgraph"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/onnx"
)

// An affine holds the weight and the bias of a linear layer or a layer norm.
type affine struct{ weight, bias tensor.Tensor }

type attention struct {
	norm, query, key, value, output affine
	keys, values                    tensor.Tensor // the KV cache
}

type decoderLayer struct {
	self, cross    attention
	norm, fc1, fc2 affine
}

// A decoder generates one token at a time. It calls kernels directly, because an ONNX session would copy the KV cache
// through the module's memory in every step.
type decoder struct {
	device            kernel.Device
	ops               tensor.Recorder
	heads             tensor.AttentionOptions
	tokens, positions tensor.Tensor // embedding tables
	output            tensor.Tensor // projects a hidden state to logits
	layers            []decoderLayer
	norm              affine

	encoded                            tensor.Tensor
	indices, x, y, q, wide, phi, logit tensor.Tensor // activations of one token
}

// A loader puts weights on the device. After the first error it loads nothing more.
type loader struct {
	tensor.Allocator
	device     tensor.InputDevice
	checkpoint *onnxgraph.Checkpoint
}

// load keeps a matrix of 16-bit numbers as it is if the kernels can read it, and otherwise converts it to float32.
func (l *loader) load(name string, shape ...int) tensor.Tensor {
	cols := shape[len(shape)-1]
	w, err := l.checkpoint.Weight(name, shape...)
	if l.Err = cmp.Or(l.Err, err); l.Err != nil {
		return tensor.Tensor{}
	}
	rows := int(w.Size) / w.Type.Size() / cols
	if len(shape) == 2 && (w.Type == onnx.Float32 || cols%kernel.Block == 0) {
		t := tensor.New(0, rows, cols)
		t.Buffer, l.Err = l.device.FromInput(w.File.Path, w.Offset, w.Size)
		types := map[onnx.DataType]kernel.DType{onnx.Float16: kernel.F16, onnx.BFloat16: kernel.BF16}
		return t.As(cmp.Or(types[w.Type], kernel.F32))
	}
	data := make([]byte, w.Size)
	_, errRead := w.File.ReadAt(data, int64(w.Offset))
	values, err := onnx.Tensor{Type: w.Type, Shape: shape, Data: data}.Float32s()
	l.Err = cmp.Or(errRead, err)
	return l.Vector(values).Reshape(cols)
}

func (l *loader) affine(name string, shape ...int) affine {
	return affine{l.load(name+".weight", shape...), l.load(name+".bias", shape[0])}
}

func (l *loader) attention(name string, width, cached int) attention {
	return attention{
		norm: l.affine(name+"_layer_norm", width), query: l.affine(name+".q_proj", width, width),
		key:   affine{weight: l.load(name+".k_proj.weight", width, width)},
		value: l.affine(name+".v_proj", width, width), output: l.affine(name+".out_proj", width, width),
		keys: l.New(cached, width), values: l.New(cached, width),
	}
}

func (m *Model) newDecoder(dev tensor.InputDevice) (*decoder, error) {
	c, prefix := m.Config, m.prefix+"decoder."
	l := &loader{tensor.Allocator{Device: dev}, dev, m.checkpoint}
	d := &decoder{
		device: dev, heads: tensor.AttentionOptions{HeadDim: c.Width / c.DecoderHeads, KVHeads: c.DecoderHeads},
		tokens:    l.load(prefix+"embed_tokens.weight", c.Vocab, c.Width),
		positions: l.load(prefix+"embed_positions.weight", c.Targets, c.Width),
		norm:      l.affine(prefix+"layer_norm", c.Width),
	}
	d.output = d.tokens
	if m.checkpoint.Has("proj_out.weight") {
		d.output = l.load("proj_out.weight", c.Vocab, c.Width)
	}
	for i := range c.DecoderLayers {
		name := fmt.Sprintf("%slayers.%d.", prefix, i)
		d.layers = append(d.layers, decoderLayer{
			self:  l.attention(name+"self_attn", c.Width, c.Targets),
			cross: l.attention(name+"encoder_attn", c.Width, positions),
			norm:  l.affine(name+"final_layer_norm", c.Width),
			fc1:   l.affine(name+"fc1", c.DecoderFFN, c.Width), fc2: l.affine(name+"fc2", c.Width, c.DecoderFFN),
		})
	}
	d.encoded, d.indices, d.logit = l.New(positions, c.Width), l.New(2, 1).As(kernel.I32), l.New(1, c.Vocab)
	d.wide, d.phi = l.New(1, c.DecoderFFN), l.New(1, c.DecoderFFN)
	for _, t := range []*tensor.Tensor{&d.x, &d.y, &d.q} {
		*t = l.New(1, c.Width)
	}
	return d, l.Err
}

func (d *decoder) linear(dst, x tensor.Tensor, a affine) {
	d.ops.MatMul(dst, x, a.weight, tensor.MatMulOptions{Bias: a.bias})
}

// addLinear adds the output of a linear layer to the residual stream.
func (d *decoder) addLinear(x tensor.Tensor, a affine) {
	d.ops.MatMul(d.x, x, a.weight, tensor.MatMulOptions{Bias: a.bias, Accumulate: true})
}

func (d *decoder) normalize(a affine) { d.ops.LayerNorm(d.y, d.x, a.weight, a.bias, epsilon) }

// setEncoderStates fills the KV caches of cross-attention from the encoder's hidden states.
func (d *decoder) setEncoderStates(states []byte) error {
	err := d.device.Write(d.encoded.Buffer, 0, states)
	for i := 0; i < len(d.layers) && err == nil; i++ {
		cross := &d.layers[i].cross
		d.linear(cross.keys, d.encoded, cross.key)
		d.linear(cross.values, d.encoded, cross.value)
		_, err = d.device.Submit(d.ops.Take())
	}
	return err
}

// step runs the layers for a token at a position, and appends it to the KV cache.
func (d *decoder) step(token int32, position int) error {
	if err := tensor.Write(d.device, d.indices, []int32{token, int32(position)}); err != nil {
		return err
	}
	d.ops.Gather(d.x, d.tokens, d.indices.Row(0))
	d.ops.Gather(d.y, d.positions, d.indices.Row(1))
	d.ops.Add(d.x, d.y)
	for i := range d.layers {
		l := &d.layers[i]
		d.normalize(l.self.norm)
		d.linear(d.q, d.y, l.self.query)
		d.linear(l.self.keys.Row(position), d.y, l.self.key)
		d.linear(l.self.values.Row(position), d.y, l.self.value)
		d.ops.Attention(d.y, d.q, l.self.keys, l.self.values, position, d.heads)
		d.addLinear(d.y, l.self.output)

		d.normalize(l.cross.norm)
		d.linear(d.q, d.y, l.cross.query)
		d.ops.CrossAttention(d.y, d.q, l.cross.keys, l.cross.values, d.heads)
		d.addLinear(d.y, l.cross.output)

		d.normalize(l.norm)
		d.linear(d.wide, d.y, l.fc1)
		d.ops.ExactGELU(d.wide, d.phi)
		d.addLinear(d.wide, l.fc2)
	}
	_, err := d.device.Submit(d.ops.Take())
	return err
}

// logits runs tokens from a position on, and returns the logits of the token after them.
func (d *decoder) logits(position int, tokens ...int32) ([]float32, error) {
	for i, token := range tokens {
		if err := d.step(token, position+i); err != nil {
			return nil, err
		}
	}
	d.normalize(d.norm)
	d.linear(d.logit, d.y, affine{weight: d.output})
	if _, err := d.device.Submit(d.ops.Take()); err != nil {
		return nil, err
	}
	return tensor.Read[float32](d.device, d.logit)
}
