// Package transformer trains Llama-style language models on a device.
//
// The forward pass, backward pass and AdamW all run as kernels. A batch runs in passes with gradient accumulation, and
// layers are recomputed if their activations exceed a fixed budget. The commands depend only on the model and the
// batch, so results and costs are the same on every device. A Network is not safe for concurrent use.
package transformer

import (
	"encoding/binary"
	"fmt"
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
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

	spec            *arch.Spec
	dev             kernel.Device
	kernels         kernel.Version
	length, batch   int
	params          *weights.Set
	embedding, norm weights.Weight
	lmHead          matrix
	layers          []layer
	perLayer        layerEmbeddings
	indices, losses kernel.Buffer
	lora            LoRAConfig // zero unless an adapter is being trained
	hasMasks        bool       // see uploadMasks
	rowNumbers      kernel.Operand
	temporaries
	grad    gradients
	scratch scratch
	maxFLOP uint64 // limit of one command; tests lower it
	cmds    []kernel.Command

	indexData []byte // the latest contents of indices, whose memory the next step reuses
}

// A layer holds the weights of a transformer block and its activations for the current pass.
type layer struct {
	number int
	arch.Sizes
	// A model may lack any of the norms. Only the first two can be trainable.
	normAtt, normFFN               weights.Weight
	normQ, normK, postAtt, postFFN tensor.Tensor
	rotation                       arch.Rotation
	window                         int           // see arch.Attention
	mask                           tensor.Tensor // see uploadMasks
	q, k, v, o, gate, up, down     matrix
	in                             kernel.Operand
	activations

	// The rest is for arch.Family.MixedLayers, with which k and v may also be absent.
	normV                  tensor.Tensor // has a width but no weight
	shared                 *sharedKV     // nil unless several layers attend to the same keys and values
	inputGate, inputOut    matrix
	postInput, outputScale tensor.Tensor
}

// projections is the number of matrices in a layer.
const projections = 7

// activations holds the results of the forward pass that the backward pass needs, and that are expensive to recompute.
type activations struct {
	qkv, attended, afterAttn, g, u kernel.Operand
	rawQ, rawK                     kernel.Operand // queries and keys before the QK norm
	rawAtt, rawFFN                 kernel.Operand // outputs of the sublayers before their post-norms
	rawV, rawGate, rawInput        kernel.Operand // inputs of normV, of the embedding's GELU and of postInput
	lowRank                        [projections]kernel.Operand
}

// temporaries holds the tensors that belong to no layer.
type temporaries struct {
	normed, product                 kernel.Operand // results of the most recent RMSNorm and gated activation
	last, scored, logits, rowLosses kernel.Operand // the final hidden state, and what the head makes of it
	reordered, reorderedHeads       kernel.Operand // attention's operands on their way to or from a bucket's order
	chunk                           kernel.Operand // the operand of one part of attention's backward pass
	dequantized                     kernel.Operand // one tile of a frozen weight in float32
	uncapped                        kernel.Operand // the logits divided by their soft cap
	factors                         kernel.Operand // one row that repeats a constant
	masked                          maskedScratch
}

// gradients holds the gradients of activations during the backward pass.
type gradients struct {
	x, normed, norm, branch, qkv, attended, product, gates, rawQ, rawK, rawV, lowRank, chunk kernel.Operand
}

// A matrix is a linear projection whose weight has the shape out × in.
type matrix struct {
	weights.Weight
	out, in uint32
	bias    kernel.Operand // frozen
	source  arch.Source
	// An optional LoRA adapter projects the input through loraA to the layer's lowRank[index], and back through loraB.
	loraA, loraB weights.Weight
	index        int
}

func (w *matrix) exists() bool { return w.out > 0 }

func (w *matrix) adapted() bool { return w.loraA.Value != kernel.Operand{} }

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
	n.spec = arch.Llama(arch.Config(n.Config))
	find, dim, heads, kvDim := n.params.Find, n.Dim, n.Heads*n.Head, n.KVHeads*n.Head
	take := func(name string, in, out int) matrix {
		return matrix{Weight: find(name + ".weight"), out: uint32(out), in: uint32(in)}
	}
	for l := range n.Layers {
		p := fmt.Sprintf("blk.%d.", l)
		n.layers = append(n.layers, layer{
			normAtt: find(p + "attn_norm.weight"), normFFN: find(p + "ffn_norm.weight"),
			q: take(p+"attn_q", dim, heads), k: take(p+"attn_k", dim, kvDim), v: take(p+"attn_v", dim, kvDim),
			o:    take(p+"attn_output", heads, dim),
			gate: take(p+"ffn_gate", dim, n.Hidden), up: take(p+"ffn_up", dim, n.Hidden),
			down: take(p+"ffn_down", n.Hidden, dim),
		})
	}
	n.lmHead, n.norm = take("token_embd", dim, n.Vocab), find("output_norm.weight")
	n.embedding = n.lmHead.Weight
	return n.allocate()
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

// allocate creates everything on the device except the weights.
func (n *Network) allocate() error {
	n.maxFLOP = kernel.MaxFLOP
	alloc := &tensor.Allocator{Device: n.dev}
	for i, rotation := range n.spec.Rotations(alloc) {
		l := &n.layers[i]
		l.number, l.Sizes, l.rotation, l.window = i, n.spec.Sizes[i], rotation, n.spec.Attention[i].Window
	}
	n.uploadMasks(alloc)
	n.indices, n.losses = alloc.New(indicesPerToken*n.length, n.batch).Buffer, alloc.New(n.batch, 1).Buffer
	if alloc.Err != nil {
		return alloc.Err
	}
	return n.allocateScratch(n.capacity())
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
	passes, count, err := n.load(batch)
	if err == nil {
		err = n.runAll(passes, 1/float64(count))
	}
	if err != nil {
		return 0, err
	}
	return n.optimizerStep(len(passes), count, r)
}

// runAll submits passes, which accumulate gradients unless lossScale is zero.
func (n *Network) runAll(passes []pass, lossScale float64) error {
	for i := range passes {
		n.run(&passes[i], lossScale)
		if err := n.submit(); err != nil {
			return err
		}
	}
	return nil
}

// optimizerStep applies the accumulated gradients and returns the mean loss.
func (n *Network) optimizerStep(passes, count int, r weights.AdamW) (float64, error) {
	n.Steps++
	n.cmds = append(n.cmds, n.params.Step(n.Steps, r)...)
	if err := n.submit(); err != nil {
		return 0, err
	}
	return n.loss(passes, count)
}

// Loss returns the mean loss of a batch, in nats per token.
func (n *Network) Loss(batch []Sequence) (float64, error) {
	passes, count, err := n.load(batch)
	if err == nil {
		err = n.runAll(passes, 0)
	}
	if err != nil {
		return 0, err
	}
	return n.loss(len(passes), count)
}

// loss reads the loss of each pass and returns their mean per token. It is the only wait of a step.
func (n *Network) loss(passes, count int) (float64, error) {
	p := make([]byte, 4*passes)
	if err := n.dev.Read(n.losses, 0, p); err != nil {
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
