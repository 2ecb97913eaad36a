package workload

import (
	"math"
	"slices"

	"idlemesh/gpu/kernel"
)

// These are the sizes of Llama 3 8B, of a sequence and of an adapter.
const (
	layers, width, hidden, vocabulary = 32, 4096, 14336, 128256
	heads, kvHeads, headSize          = 32, 8, 128
	kvWidth                           = kvHeads * headSize
	tokens, rank                      = 2048, 8
)

// All returns the workloads: those of single kernels, and then those of whole training steps.
func All() (all []*Workload) {
	add := func(name string, build func(*Workload)) {
		w := &Workload{Name: name, product: kernel.GemmRotated}
		build(w)
		all = append(all, w)
	}
	addHalf := func(name string, build func(*Workload)) {
		add(name, func(w *Workload) {
			w.product = kernel.GemmHalf
			build(w)
		})
	}
	layer := func(w *Workload) {
		w.matmul(w.product, kernel.TransB, w.matrix(hidden), w.matrix(width), w.weights(hidden, width))
	}
	attention := func(w *Workload) { w.attend(kernel.SDPA, w.matrix(width), w.qkv(), matrix{}) }
	add("int8 matmul", layer)
	addHalf("16-bit matmul", layer)
	add("prefill matmul", func(w *Workload) {
		w.matmul(kernel.GemmGGUF, kernel.Chain, w.matrix(width), w.matrix(width), w.weights(width, width))
	})
	add("float32 matmul", func(w *Workload) {
		w.matmul(kernel.Gemm, kernel.TransB, w.matrix(width), w.matrix(width), w.random(width*width))
	})
	add("adapter", func(w *Workload) { w.adapt(w.newLinear(width, hidden), w.matrix(hidden), w.matrix(width)) })
	add("attention", attention)
	add("attention's gradient", func(w *Workload) { w.attend(kernel.SDPABack, w.qkv()[0], w.qkv(), w.matrix(width)) })
	add("int8 LoRA step", (*Workload).loraStep)
	addHalf("16-bit LoRA step", (*Workload).loraStep)
	return all
}

// A matrix has a row for each token.
type matrix struct {
	kernel.Operand
	columns uint32
}

func (w *Workload) matrix(columns uint32) matrix { return w.adjacent(columns)[0] }

// adjacent returns matrices that follow each other in one buffer.
func (w *Workload) adjacent(columns ...uint32) (all []matrix) {
	var total uint32
	for _, n := range columns {
		total += n
	}
	next := w.random(tokens * total)
	for _, n := range columns {
		all = append(all, matrix{next, n})
		next.Offset += 4 * tokens * uint64(n)
	}
	return all
}

func (w *Workload) qkv() []matrix { return w.adjacent(width, kvWidth, kvWidth) }

func (w *Workload) matmul(op kernel.Op, flags uint16, dst, x matrix, b kernel.Operand) {
	w.add(kernel.Command{
		Op: op, Flags: flags, M: tokens, N: dst.columns, K: x.columns, Dst: dst.Operand, A: x.Operand, B: b,
	})
}

// byRows adds a command that has a row for each token, as wide as its first input, and needs no other sizes.
func (w *Workload) byRows(op kernel.Op, dst matrix, inputs ...matrix) {
	var in [3]matrix
	copy(in[:], inputs)
	w.add(kernel.Command{
		Op: op, M: tokens, N: in[0].columns, Dst: dst.Operand, A: in[0].Operand, B: in[1].Operand, C: in[2].Operand,
	})
}

func (w *Workload) attend(op kernel.Op, dst matrix, qkv []matrix, grad matrix) {
	c := kernel.Command{
		Op: op, Flags: kernel.Causal, M: tokens, N: heads, K: headSize, L: kvHeads,
		Dst: dst.Operand, A: qkv[0].Operand, B: qkv[1].Operand, C: grad.Operand,
	}
	scale := math.Float32bits(float32(1 / math.Sqrt(headSize)))
	c.Params = [10]uint32{kernel.SDPASequences: 1, kernel.SDPARows: tokens, kernel.SDPAScale: scale}
	w.Commands = append(w.Commands, c.SDPAParts(kernel.MaxFLOP)...)
}

func (w *Workload) applyRoPE(qkv []matrix, frequencies kernel.Operand, flags uint16) {
	for _, x := range qkv[:2] {
		w.add(kernel.Command{
			Op: kernel.RoPE, Flags: flags, M: tokens, N: x.columns / headSize, K: headSize, L: headSize,
			Dst: x.Operand, A: x.Operand, B: frequencies,
		})
	}
}

// A linear is a frozen layer with an adapter.
type linear struct {
	weights, a, b, gradA, gradB kernel.Operand
	lowRank, gradLowRank        matrix
}

func (w *Workload) newLinear(in, out uint32) linear {
	small := func(n uint32) kernel.Operand { return w.filled(4*rank*uint64(n), math.Float32bits(1e-3)) }
	return linear{w.weights(out, in), small(in), small(out), small(in), small(out), w.matrix(rank), w.matrix(rank)}
}

func (w *Workload) adapt(l linear, y, x matrix) {
	w.matmul(kernel.Gemm, kernel.TransB, l.lowRank, x, l.a)
	w.matmul(kernel.Gemm, kernel.TransB, y, l.lowRank, l.b)
}

func (w *Workload) forward(all []linear, results []matrix, x matrix) {
	for i, l := range all {
		w.adapt(l, results[i], x)
		w.matmul(w.product, kernel.TransB|kernel.AddTo, results[i], x, l.weights)
	}
}

// backward adds the backward pass of some linear layers that share the input x. It computes the gradients of their
// adapters, and sums the gradient of x in gradX.
func (w *Workload) backward(all []linear, grads []matrix, x, gradX matrix) {
	sumOverTokens := func(dst kernel.Operand, a, b matrix) {
		w.add(kernel.Command{
			Op: kernel.Gemm, Flags: kernel.TransA, M: a.columns, N: b.columns, K: tokens, Dst: dst, A: a.Operand, B: b.Operand,
		})
	}
	for i, l := range all {
		sumOverTokens(l.gradB, grads[i], l.lowRank)
		w.matmul(kernel.Gemm, 0, l.gradLowRank, grads[i], l.b)
		sumOverTokens(l.gradA, l.gradLowRank, x)
		w.matmul(kernel.Gemm, 0, gradX, l.gradLowRank, l.a)
		if i > 0 {
			w.Commands[len(w.Commands)-1].Params[kernel.GemmBeta] = math.Float32bits(1)
		}
		w.matmul(w.product, kernel.AddTo, gradX, grads[i], l.weights)
	}
}

// loraStep adds both passes through all layers, the loss and the optimizer. The layers share their weights and their
// activations, so the step fits any card and recomputes nothing. One layer's data already exceed every L2 cache.
func (w *Workload) loraStep() {
	x, grad := w.matrix(width), w.matrix(width)
	w.layer(x, grad)
	w.Commands = slices.Repeat(w.Commands, layers)
	w.loss(x)
	w.optimize(layers * rank * (9*width + 2*kvWidth + 3*hidden))
}

// layer adds the forward and the backward pass of one transformer layer.
func (w *Workload) layer(x, grad matrix) {
	toQKV := []linear{w.newLinear(width, width), w.newLinear(width, kvWidth), w.newLinear(width, kvWidth)}
	toOutput := []linear{w.newLinear(width, width)}
	toHidden := []linear{w.newLinear(width, hidden), w.newLinear(width, hidden)}
	fromHidden := []linear{w.newLinear(hidden, width)}
	normed, mixed, y := w.matrix(width), w.matrix(width), w.matrix(width)
	qkv, gradQKV := w.qkv(), w.qkv()
	gates, gradGates := w.adjacent(hidden, hidden), w.adjacent(hidden, hidden)
	activated, frequencies := w.matrix(hidden), w.random(headSize/2)

	w.byRows(kernel.RMSNorm, normed, x)
	w.forward(toQKV, qkv, normed)
	w.applyRoPE(qkv, frequencies, 0)
	w.attend(kernel.SDPA, mixed, qkv, matrix{})
	w.forward(toOutput, []matrix{y}, mixed)
	w.byRows(kernel.Add, y, y, x)
	w.byRows(kernel.RMSNorm, normed, x)
	w.forward(toHidden, gates, normed)
	w.byRows(kernel.SwiGLU, activated, gates...)
	w.forward(fromHidden, []matrix{y}, activated)
	w.byRows(kernel.Add, y, y, x)

	w.backward(fromHidden, []matrix{grad}, activated, activated)
	w.byRows(kernel.SwiGLUBack, gradGates[0], gates[0], gates[1], activated)
	w.backward(toHidden, gradGates, normed, y)
	w.byRows(kernel.RMSNormBackData, gradQKV[0], x, matrix{}, y)
	w.byRows(kernel.Add, y, gradQKV[0], grad)
	w.backward(toOutput, []matrix{grad}, mixed, mixed)
	w.add(kernel.Command{Op: kernel.Fill, M: tokens, N: 2 * kvWidth, Dst: gradQKV[1].Operand})
	w.attend(kernel.SDPABack, gradQKV[0], qkv, mixed)
	w.applyRoPE(gradQKV, frequencies, kernel.Back)
	w.backward(toQKV, gradQKV, normed, y)
	w.byRows(kernel.RMSNormBackData, mixed, x, matrix{}, y)
	w.byRows(kernel.Add, y, mixed, grad)
}

// loss adds the output projection and the loss. It repeats them for one part of the vocabulary, which takes as long as
// the whole vocabulary and needs less memory.
func (w *Workload) loss(x matrix) {
	const parts = 12
	head, logits := w.weights(vocabulary/parts, width), w.matrix(vocabulary/parts)
	losses, gradX := w.matrix(1), w.matrix(width)
	labels := matrix{Operand: w.filled(4*tokens, 0)}
	labels.Type = kernel.I32
	for range parts {
		w.matmul(w.product, kernel.TransB, logits, x, head)
		w.byRows(kernel.CrossEntropy, losses, logits, labels)
		w.byRows(kernel.CrossEntropyBack, logits, logits, labels)
		w.matmul(w.product, 0, gradX, logits, head)
	}
}

// optimize adds the commands of an optimizer step for the given number of parameters: the sum of the squared gradients,
// and an AdamW update.
func (w *Workload) optimize(parameters uint32) {
	grads := w.random(parameters)
	norm := kernel.Command{Op: kernel.Reduce, M: 1, N: parameters, K: 1, Dst: w.random(1), A: grads}
	norm.Params[kernel.ReduceFunction] = kernel.ReduceSquares
	w.add(norm)
	moments := w.filled(8*uint64(parameters), 0)
	update := kernel.Command{Op: kernel.AdamW, M: 1, N: parameters, Dst: w.random(parameters), A: grads, C: moments}
	const rate, beta1, beta2, epsilon, decay, correction = 1e-4, 0.9, 0.99, 1e-8, 0.01, 1
	for i, v := range []float32{rate, beta1, beta2, epsilon, decay, correction, correction} {
		update.Params[i] = math.Float32bits(v)
	}
	w.add(update)
}
