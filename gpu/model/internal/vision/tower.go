package vision

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/imageproc"
	"idlemesh/gpu/model/internal/tensor"
)

// A Tower is a vision encoder and its projector on a device. It encodes one view at a time, so an embedding does not
// depend on other images.
type Tower struct {
	*Config
	w   weights
	buf buffers
	dev kernel.Device
	ops tensor.Recorder
}

// buffers has room for the largest view. Outside the layers, their buffers serve as scratch space.
type buffers struct {
	hidden, normed, q, k, v tensor.Tensor
	up, gate, clamped       tensor.Tensor
	tapRows, tapShares      tensor.Tensor
	embeddings              tensor.Tensor

	pixelScale, pixelOffset, poolScale, minusOne tensor.Tensor
	rope                                         tensor.GridRoPE
}

// Load puts a tower on the loader's device, with all the memory that it will need. The width is that of the language
// model.
func Load(c *Config, ld *tensor.Loader, width int) (*Tower, error) {
	w, err := c.load(ld, width)
	if err != nil {
		return nil, err
	}
	t, alloc := &Tower{Config: c, w: w, dev: ld.Device}, &tensor.Allocator{Device: ld.Device}
	b, patches := &t.buf, c.Processor.MaxTokens()*c.merged()
	widest := max(c.Dim, c.Heads*c.Head, w.patch.weight.Cols)
	for _, x := range []*tensor.Tensor{&b.hidden, &b.normed, &b.q, &b.k, &b.v} {
		*x = alloc.New(patches, widest)
	}
	b.up, b.embeddings = alloc.New(patches, c.Hidden), alloc.New(c.Processor.MaxTokens(), width)
	b.tapRows, b.tapShares = alloc.New(maxTaps*patches, 1).As(kernel.I32), alloc.New(maxTaps*patches, 1)
	var scale, offset []float32
	for i := range w.patch.weight.Cols {
		scale, offset = append(scale, float32(c.Scale[i%3])), append(offset, float32(c.Offset[i%3]+128*c.Scale[i%3]))
	}
	b.pixelScale, b.pixelOffset = alloc.Vector(scale), alloc.Vector(offset)
	if c.Kind == Gemma4 {
		b.gate = alloc.New(patches, c.Hidden)
		b.poolScale, b.minusOne = alloc.Repeat(math.Sqrt(float64(c.Dim)), c.Dim), alloc.Repeat(-1, 1)
	}
	if c.Clipped {
		b.clamped = alloc.New(patches, max(widest, c.Hidden))
	}
	if c.RoPEBase > 0 {
		b.rope = c.axialRoPE(alloc)
	}
	return t, alloc.Err
}

// Record uploads a view, and returns the commands that compute its embeddings. Both are valid until the next call.
func (t *Tower) Record(view imageproc.Image) (cmds []kernel.Command, embeddings tensor.Tensor, err error) {
	grid := view.Over(t.Patch)
	patches, err := t.patches(view)
	x := t.project(t.buf.hidden, patches, t.w.patch)
	err = cmp.Or(err, t.addPositions(x, grid))
	for i := range t.w.layers {
		l := &t.w.layers[i]
		t.addResidual(x, t.attend(t.normalize(t.buf.normed, x, l.attnNorm), l, grid), l.out, l.postAttnNorm)
		t.addResidual(x, t.activate(t.normalize(t.buf.normed, x, l.ffnNorm), l), l.down, l.postFFNNorm)
	}
	embeddings = t.project(t.buf.embeddings, t.mergePatches(t.normalize(x, x, t.w.postNorm), grid), t.w.projection)
	return t.ops.Take(), embeddings, err
}

// like returns a view of a buffer with the shape of x.
func like(buffer, x tensor.Tensor) tensor.Tensor { return buffer.Shaped(x.Rows, x.Cols) }

// patches returns a row of normalized pixels for each patch. The device does the arithmetic, which is slow in Wasm.
func (t *Tower) patches(view imageproc.Image) (tensor.Tensor, error) {
	signed := slices.Concat(view.RGB, make([]byte, -len(view.RGB)&3))
	for i := 0; i < len(signed); i += 4 { // Devices have no unsigned bytes, so pixelOffset adds 128 again.
		binary.LittleEndian.PutUint32(signed[i:], binary.LittleEndian.Uint32(signed[i:])^0x80808080)
	}
	x := t.buf.v.Shaped(view.Over(t.Patch).Area(), t.w.patch.weight.Cols)
	t.ops.Convert(like(t.buf.k, x), t.buf.q.As(kernel.I8))
	t.ops.SwapAxes(x, like(t.buf.k, x), t.Patch, view.Width/t.Patch, 3*t.Patch)
	t.ops.MulRow(x, t.buf.pixelScale)
	t.ops.AddRow(x, t.buf.pixelOffset)
	return x, t.dev.Write(t.buf.q.Buffer, 0, signed)
}

func (t *Tower) attend(h tensor.Tensor, l *layer, grid imageproc.Size) tensor.Tensor {
	q, k, v := t.project(t.buf.q, h, l.q), t.project(t.buf.k, h, l.k), t.project(t.buf.v, h, l.v)
	o := tensor.AttentionOptions{HeadDim: t.Head, KVHeads: t.KVHeads}
	if t.Kind == Gemma4 {
		// Gemma pairs the quarters within each half of a head. Reordering queries and keys alike keeps their products.
		t.ops.SwapAxes(q, t.normalize(t.buf.normed, q.Reshape(t.Head), l.qNorm), 2, 2, t.Head/4)
		t.ops.SwapAxes(k, t.normalize(t.buf.normed, k.Reshape(t.Head), l.kNorm), 2, 2, t.Head/4)
		t.ops.RMSNorm(v.Reshape(t.Head), v, tensor.Tensor{}, t.Epsilon)
		o.Scale = 1
	}
	if t.RoPEBase > 0 {
		t.ops.GridRoPE(q, t.Head, t.buf.rope, 0, 0, grid.Width)
		t.ops.GridRoPE(k, t.Head, t.buf.rope, 0, 0, grid.Width)
	}
	attended := like(t.buf.normed, q)
	t.ops.CrossAttention(attended, q, k, v, o)
	return attended
}

func (t *Tower) activate(h tensor.Tensor, l *layer) tensor.Tensor {
	up := t.project(t.buf.up, h, l.up)
	if !l.gate.weight.Exists() {
		t.ops.GELU(up)
		return up
	}
	gate := t.project(t.buf.gate, h, l.gate)
	t.ops.GELU(gate)
	t.ops.Mul(gate, up)
	return gate
}

// mergePatches returns a row for each square of patches that becomes a token.
func (t *Tower) mergePatches(x tensor.Tensor, grid imageproc.Size) tensor.Tensor {
	squares := like(t.buf.q, x).Reshape(t.merged() * t.Dim)
	t.ops.SwapAxes(squares, x, t.merge(), grid.Width/t.merge(), t.merge()*t.Dim)
	switch t.Kind {
	case Idefics3:
		return squares
	case Qwen35:
		h := t.project(t.buf.k, squares, t.w.merger)
		t.ops.ExactGELU(h, squares)
		return h
	}
	pooled := t.buf.k.Shaped(squares.Rows, t.Dim)
	t.ops.MeanOfRows(pooled, squares, t.merged())
	if t.Kind == Gemma4 {
		t.ops.MulRow(pooled, t.buf.poolScale)
	}
	if t.w.stdBias.Exists() {
		negated := like(t.buf.v, t.w.stdBias)
		t.ops.ScaleRows(negated, t.w.stdBias, t.buf.minusOne)
		t.ops.AddRow(pooled, negated)
		t.ops.MulRow(pooled, t.w.stdScale)
	}
	t.ops.RMSNorm(pooled, pooled, t.w.pooledNorm, t.Epsilon)
	return pooled
}

func (t *Tower) addResidual(x, h tensor.Tensor, w linear, n norm) {
	branch := t.project(t.buf.q, h, w)
	t.ops.Add(x, t.normalize(branch, branch, n))
}

// normalize returns x itself if the norm is absent.
func (t *Tower) normalize(buffer, x tensor.Tensor, n norm) tensor.Tensor {
	dst := like(buffer, x)
	switch {
	case n.bias.Exists():
		t.ops.LayerNorm(dst, x, n.weight, n.bias, t.Epsilon)
	case n.weight.Exists():
		t.ops.RMSNorm(dst, x, n.weight, t.Epsilon)
	default:
		return x
	}
	return dst
}

func (t *Tower) project(buffer, x tensor.Tensor, w linear) tensor.Tensor {
	if w.input != nil {
		t.ops.ClampInto(like(t.buf.clamped, x), x, *w.input)
		x = like(t.buf.clamped, x)
	}
	dst := buffer.Shaped(x.Rows, w.weight.Rows)
	t.ops.MatMul(dst, x, w.weight, tensor.MatMulOptions{Bias: w.bias, Order: kernel.Chain})
	if w.output != nil {
		t.ops.ClampInto(dst, dst, *w.output)
	}
	return dst
}
