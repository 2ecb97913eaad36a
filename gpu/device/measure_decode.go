package device

import (
	"math"

	"idlemesh/gpu/kernel"
)

// These are the dimensions of the LLM in the token generation benchmark. It is shaped like TinyLlama, with 1.1
// billion 8-bit weights. To fit on small devices, its 22 layers alternate between just two sets of weights. The
// output projection keeps its full size, and the weights remain too large for hardware caches.
const (
	dim, hidden, vocab     = 2048, 5632, 32000
	heads, kvHeads         = 32, 4
	layers, distinctLayers = 22, 2
	kvDim                  = dim / heads * kvHeads // elements per row of the KV cache
	position, cacheRows    = 256, 512              // position of the decoded token; KV cache capacity in tokens
)

// A layout assigns 64-byte aligned offsets within a buffer, like a bump allocator.
type layout struct{ end uint64 }

func (l *layout) alloc(bytes uint64) uint64 {
	off := l.end
	l.end += (bytes + 63) &^ 63
	return off
}

func q8Bytes(words uint64) uint64 { return words / kernel.Block * uint64(4*kernel.Q8.BlockWords()) }

// A matrix locates a weight matrix in a device buffer. It holds the byte offset and the output and input dimensions.
type matrix struct {
	off     uint64
	out, in uint32
}

// setupDecode allocates weights and activations, initializes the weights and builds the commands for one decode step.
func (x *bench) setupDecode() error {
	var w, v layout
	put := func(out, in uint32) matrix { return matrix{w.alloc(q8Bytes(uint64(out) * uint64(in))), out, in} }
	var layerWeights [distinctLayers][7]matrix // attention Q, K, V, output; feed-forward gate, up, down
	for i := range layerWeights {
		layerWeights[i] = [7]matrix{
			put(dim, dim), put(kvDim, dim), put(kvDim, dim), put(dim, dim), put(hidden, dim),
			put(hidden, dim), put(dim, hidden),
		}
	}
	head := put(vocab, dim)
	t := decodeStep{x: x, keys: v.alloc(4 * cacheRows * kvDim), values: v.alloc(4 * cacheRows * kvDim),
		x0: v.alloc(4 * dim), xb: v.alloc(4 * dim),
		q: v.alloc(4 * dim), k: v.alloc(4 * kvDim), v: v.alloc(4 * kvDim), h: v.alloc(4 * hidden),
		h2: v.alloc(4 * hidden), scale: v.alloc(4 * dim),
		ropeFreqs: v.alloc(4 * dim / heads / 2), packed: v.alloc(q8Bytes(hidden)), logits: v.alloc(4 * vocab),
		choice: v.alloc(4)}
	// piece is the number of random weights that are generated and quantized. The rest of the model is filled with
	// copies of them, which speeds up the setup.
	const piece = 1 << 22
	if err := x.realloc(w.end, v.end, 4*piece); err != nil {
		return err
	}
	const line = 16 // 32-bit words in 64 bytes, the alignment of every tensor
	first := q8Bytes(piece)
	fill := []kernel.Command{randomFill(x.b, uint32(v.end/4)), randomFill(x.c, piece),
		{Op: kernel.Quantize, M: 1, N: piece, Dst: q8Operand(x.a, 0), A: operand(x.c, 0)}}
	for off := first; off < w.end; off += first {
		fill = append(fill, kernel.Command{Op: kernel.Copy, M: uint32(min(first, w.end-off) / (4 * line)), N: line,
			Dst: operand(x.a, off), A: operand(x.a, 0)})
	}
	x.token = t.commands(layerWeights, head)
	return x.submit(fill...)
}

func q8Operand(b kernel.Buffer, off uint64) kernel.Operand {
	return kernel.Operand{Buffer: b, Type: kernel.Q8, Offset: off}
}

// decode runs the benchmark model's forward pass for one token and returns the work done, in thousandths of a token.
// If part is greater than 1, it runs only 1/part of the transformer layers.
func (x *bench) decode(part uint32) (uint64, error) {
	if part == 1 {
		return 1000, x.submit(x.token...)
	}
	n := max(1, layers/int(part))
	const layer, all = 2*dim*dim + 2*dim*kvDim + 3*dim*hidden, layers*(2*dim*dim+2*dim*kvDim+3*dim*hidden) + vocab*dim
	return uint64(1000 * n * layer / all), x.submit(x.token[:n*x.cmdsPerLayer]...)
}

// A decodeStep builds the kernel commands for one token's forward pass through the benchmark model. Its uint64 fields
// are the byte offsets of tensors in the activation buffer.
type decodeStep struct {
	x                                                                              *bench
	cmds                                                                           []kernel.Command
	keys, values, x0, xb, q, k, v, h, h2, scale, ropeFreqs, packed, logits, choice uint64
}

func (t *decodeStep) commands(layerWeights [distinctLayers][7]matrix, head matrix) []kernel.Command {
	for l := range layers {
		s := layerWeights[l%distinctLayers]
		t.attend(s)
		t.norm()
		t.linear(t.h, s[4], false)
		t.linear(t.h2, s[5], false)
		t.add(kernel.Command{Op: kernel.SwiGLU, M: 1, N: hidden, Dst: t.at(t.h), A: t.at(t.h), B: t.at(t.h2)})
		t.quantize(t.h, hidden)
		t.linear(t.x0, s[6], true)
		t.x.cmdsPerLayer = len(t.cmds) / (l + 1)
	}
	t.norm()
	t.linear(t.logits, head, false)
	t.add(kernel.Command{Op: kernel.ArgMax, M: 1, N: vocab, A: t.at(t.logits),
		Dst: kernel.Operand{Buffer: t.x.b, Type: kernel.I32, Offset: t.choice}})
	return t.cmds
}

func (t *decodeStep) attend(s [7]matrix) {
	t.norm()
	for i, dst := range []uint64{t.q, t.k, t.v} {
		t.linear(dst, s[i], false)
	}
	for _, r := range []struct {
		off uint64
		n   uint32
	}{{t.q, heads}, {t.k, kvHeads}} {
		t.add(kernel.Command{
			Op: kernel.RoPE, M: 1, N: r.n, K: dim / heads, Dst: t.at(r.off), A: t.at(r.off), B: t.at(t.ropeFreqs),
			Params: [10]uint32{kernel.RoPEPosition: position},
		})
	}
	t.add(kernel.Command{
		Op: kernel.KVAppend, M: 1, N: kvDim, K: cacheRows, Dst: t.at(t.keys), A: t.at(t.k), B: t.at(t.v),
		C: t.at(t.values), Params: [10]uint32{kernel.KVRow: position},
	})
	t.add(kernel.Command{
		Op: kernel.Attention, Flags: kernel.Causal, M: 1, N: heads, K: dim / heads, L: kvHeads, Dst: t.at(t.xb), A: t.at(t.q),
		B: t.at(t.keys), C: t.at(t.values),
		Params: [10]uint32{kernel.AttentionPosition: position, kernel.AttentionRows: position + 1},
	})
	t.quantize(t.xb, dim)
	t.linear(t.x0, s[3], true)
}

// norm appends commands that apply RMSNorm to the residual stream and quantize the result for the next matmul.
func (t *decodeStep) norm() {
	t.add(kernel.Command{
		Op: kernel.RMSNorm, M: 1, N: dim, Dst: t.at(t.xb), A: t.at(t.x0), B: t.at(t.scale),
		Params: [10]uint32{kernel.NormEpsilon: math.Float32bits(1e-5)},
	})
	t.quantize(t.xb, dim)
}

func (t *decodeStep) quantize(src uint64, n uint32) {
	t.add(kernel.Command{Op: kernel.Quantize, M: 1, N: n, Dst: q8Operand(t.x.b, t.packed), A: t.at(src)})
}

// linear appends a command that multiplies the most recently quantized activation vector by weight matrix m. The
// result is added to the tensor at byte offset dst if accumulate is set, and overwrites it otherwise.
func (t *decodeStep) linear(dst uint64, m matrix, accumulate bool) {
	c := kernel.Command{
		Op: kernel.GemmQ8, M: 1, N: m.out, K: m.in, Dst: t.at(dst), A: q8Operand(t.x.b, t.packed),
		B: q8Operand(t.x.a, m.off),
	}
	if accumulate {
		c.Params[kernel.QuantizedGemmBeta] = math.Float32bits(1)
	}
	t.add(c)
}

func (t *decodeStep) at(off uint64) kernel.Operand { return operand(t.x.b, off) }

func (t *decodeStep) add(c kernel.Command) { t.cmds = append(t.cmds, c) }
