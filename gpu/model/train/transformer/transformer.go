// Package transformer trains Llama-style language models on a device.
//
// The forward pass, backward pass and AdamW all run as kernels. The sequences of a batch run one after another with
// gradient accumulation, so activation memory is that of one sequence. A Network is not safe for concurrent use.
package transformer

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/train/weights"
)

// A Network is a model on a device, with its activations and optimizer state.
type Network struct {
	llm.Config
	// Steps counts the optimizer steps so far.
	Steps int
	// Work is the total cost of the commands submitted so far.
	Work kernel.Cost

	dev                     kernel.Device
	length, batch           int
	params                  *weights.Set
	embedding, norm         weights.Weight
	lmHead                  matrix
	layers                  []layer
	ids, losses, ropeFreqs  kernel.Buffer
	last, final, logits     kernel.Operand // final hidden state, its norm and the logits of the current sequence
	grad                    gradients
	lora                    LoRAConfig     // zero unless an adapter is being trained
	ropeFactors             []float32      // optional divisors of the RoPE frequencies
	dequantized, rowNumbers kernel.Operand // one tile of a frozen weight in float32, and the numbers of its rows
	scratch                 scratch
	firstTarget             []int // position of the first target in each sequence of the batch
	cmds                    []kernel.Command
}

// A layer holds the weights of a transformer block and its activations for the current sequence.
type layer struct {
	normAtt, normFFN           weights.Weight
	normQ, normK               weights.Weight // optional RMSNorm of each query and key head
	q, k, v, o, gate, up, down matrix
	activations
}

// activations holds the results of the forward pass that the backward pass needs.
type activations struct {
	in, normed, qkv, attended           kernel.Operand
	afterAttn, ffnNormed, g, u, product kernel.Operand
	rawQ, rawK                          kernel.Operand // queries and keys before the QK norm
}

// gradients holds the gradients of activations during the backward pass.
type gradients struct{ x, normed, norm, qkv, attended, product, gates, rawQ, rawK, lowRank kernel.Operand }

// A matrix is a linear projection whose weight has the shape out × in.
type matrix struct {
	weights.Weight
	out, in uint32
	bias    kernel.Operand // frozen
	// An optional LoRA adapter projects the input through loraA to lowRank, and back through loraB.
	loraA, loraB weights.Weight
	lowRank      kernel.Operand
}

// New returns a network with random weights and tied embeddings. The batch parameter is the maximum number of
// sequences in a batch, and length is the maximum number of tokens in a sequence.
func New(dev kernel.Device, c llm.Config, length, batch int, seed uint64) (*Network, error) {
	c.Shared = true
	set, err := weights.New(dev, tensorsOf(c))
	if err != nil {
		return nil, err
	}
	if err := set.Init(seed, 0.5, 1); err != nil {
		return nil, err
	}
	n := &Network{Config: c, dev: dev, params: set, length: length, batch: batch}
	return n, n.buildTrainable()
}

// buildTrainable builds a network whose weights are all in n.params.
func (n *Network) buildTrainable() error {
	if err := n.build(func(name string, _ ...int) weights.Weight { return n.params.Find(name) }); err != nil {
		return err
	}
	return n.allocateScratch(n.length)
}

// tensorsOf lists the trainable tensors of a model under their GGUF names.
func tensorsOf(c llm.Config) []weights.Tensor {
	heads, kvDim := c.Heads*c.Head, c.KVHeads*c.Head
	all := []weights.Tensor{
		{Name: "token_embd.weight", In: c.Dim, Out: c.Vocab},
		{Name: "output_norm.weight", In: c.Dim, Out: 1, Plain: true},
	}
	for l := range c.Layers {
		for _, p := range []weights.Tensor{
			{Name: "attn_norm", In: c.Dim, Out: 1, Plain: true}, {Name: "ffn_norm", In: c.Dim, Out: 1, Plain: true},
			{Name: "attn_q", In: c.Dim, Out: heads}, {Name: "attn_k", In: c.Dim, Out: kvDim},
			{Name: "attn_v", In: c.Dim, Out: kvDim}, {Name: "attn_output", In: heads, Out: c.Dim},
			{Name: "ffn_gate", In: c.Dim, Out: c.Hidden}, {Name: "ffn_up", In: c.Dim, Out: c.Hidden},
			{Name: "ffn_down", In: c.Hidden, Out: c.Dim},
		} {
			p.Name = fmt.Sprintf("blk.%d.%s.weight", l, p.Name)
			all = append(all, p)
		}
	}
	return all
}

// build looks up each layer's weights by name and GGUF shape with the callback, and allocates everything else.
func (n *Network) build(find func(name string, shape ...int) weights.Weight) error {
	dim, heads, kvDim := n.Dim, n.Heads*n.Head, n.KVHeads*n.Head
	take := func(name string, in, out int) matrix {
		return matrix{Weight: find(name+".weight", in, out), out: uint32(out), in: uint32(in)}
	}
	for l := range n.Layers {
		p := fmt.Sprintf("blk.%d.", l)
		n.layers = append(n.layers, layer{
			normAtt: find(p+"attn_norm.weight", dim), normFFN: find(p+"ffn_norm.weight", dim),
			q: take(p+"attn_q", dim, heads), k: take(p+"attn_k", dim, kvDim), v: take(p+"attn_v", dim, kvDim),
			o:    take(p+"attn_output", heads, dim),
			gate: take(p+"ffn_gate", dim, n.Hidden), up: take(p+"ffn_up", dim, n.Hidden),
			down: take(p+"ffn_down", n.Hidden, dim),
		})
	}
	n.lmHead, n.norm = take("token_embd", dim, n.Vocab), find("output_norm.weight", dim)
	if n.embedding = n.lmHead.Weight; !n.Shared {
		n.lmHead = take("output", dim, n.Vocab)
	}
	freqs := make([]float32, n.Head/2)
	for i := range freqs {
		freqs[i] = float32(math.Pow(n.Base, -2*float64(i)/float64(n.Head)))
		if n.ropeFactors != nil {
			freqs[i] /= n.ropeFactors[i]
		}
	}
	alloc := tensor.Allocator{Device: n.dev}
	n.ropeFreqs = alloc.Vector(freqs).Buffer
	return alloc.Err
}

// A Sequence holds input tokens and the target of each. A target of -1 is excluded from the loss.
type Sequence struct{ Tokens, Next []int32 }

// Targets returns the number of tokens that count towards the loss.
func (s Sequence) Targets() (count int) {
	for _, id := range s.Next {
		if id >= 0 {
			count++
		}
	}
	return count
}

// Learn takes one optimizer step on a batch. It returns the mean loss before the step, in nats per token.
func (n *Network) Learn(batch []Sequence, r weights.AdamW) (float64, error) {
	count, err := n.load(batch)
	if err != nil {
		return 0, err
	}
	for i, s := range batch {
		n.forward(i, len(s.Tokens))
		n.backward(i, len(s.Tokens), 1/float64(count))
		if err := n.submit(); err != nil {
			return 0, err
		}
	}
	return n.optimizerStep(batch, count, r)
}

// optimizerStep applies the accumulated gradients and returns the mean loss.
func (n *Network) optimizerStep(batch []Sequence, count int, r weights.AdamW) (float64, error) {
	n.Steps++
	n.cmds = append(n.cmds, n.params.Step(n.Steps, r)...)
	if err := n.submit(); err != nil {
		return 0, err
	}
	return n.loss(batch, count)
}

// Loss returns the mean loss of a batch, in nats per token.
func (n *Network) Loss(batch []Sequence) (float64, error) {
	count, err := n.load(batch)
	if err != nil {
		return 0, err
	}
	for i, s := range batch {
		n.forward(i, len(s.Tokens))
	}
	if err := n.submit(); err != nil {
		return 0, err
	}
	return n.loss(batch, count)
}

// load writes the batch to the device and returns the number of tokens that count towards the loss.
func (n *Network) load(batch []Sequence) (count int, err error) {
	if len(batch) == 0 || len(batch) > n.batch {
		return 0, fmt.Errorf("the batch has %d sequences, want 1 to %d", len(batch), n.batch)
	}
	ids, longest := make([]int32, 2*n.length*len(batch)), 0
	n.firstTarget = n.firstTarget[:0]
	for i, s := range batch {
		if len(s.Tokens) == 0 || len(s.Tokens) > n.length || len(s.Next) != len(s.Tokens) {
			return 0, fmt.Errorf("a sequence has %d tokens and %d targets, want 1 to %d of each",
				len(s.Tokens), len(s.Next), n.length)
		}
		copy(ids[2*i*n.length:], s.Tokens)
		copy(ids[(2*i+1)*n.length:], s.Next)
		n.firstTarget = append(n.firstTarget, max(0, slices.IndexFunc(s.Next, func(id int32) bool { return id >= 0 })))
		count, longest = count+s.Targets(), max(longest, len(s.Tokens))
	}
	if err := n.allocateScratch(longest); err != nil {
		return 0, err
	}
	p, err := binary.Append(nil, binary.LittleEndian, ids)
	if err != nil {
		return 0, err
	}
	return max(count, 1), n.dev.Write(n.ids, 0, p)
}

// loss reads the per-sequence losses and returns their mean per token.
func (n *Network) loss(batch []Sequence, count int) (float64, error) {
	p := make([]byte, 4*len(batch))
	if err := n.dev.Read(n.losses, uint64(4*n.length), p); err != nil {
		return 0, err
	}
	sum := 0.0
	for ; len(p) > 0; p = p[4:] {
		sum += float64(math.Float32frombits(binary.LittleEndian.Uint32(p)))
	}
	return sum / float64(count), nil
}

func at(b kernel.Buffer, off uint64) kernel.Operand { return kernel.Operand{Buffer: b, Offset: off} }

func bits(v float64) uint32 { return math.Float32bits(float32(v)) }

// submit runs the recorded commands, in as many lists as the device's limits require.
func (n *Network) submit() error {
	cmds := n.cmds
	n.cmds = n.cmds[:0]
	lists, cost := tensor.SplitWithCost(cmds)
	n.Work = n.Work.Add(cost)
	for _, list := range lists {
		if _, err := n.dev.Submit(list); err != nil {
			return err
		}
	}
	return nil
}
