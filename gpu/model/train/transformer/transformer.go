// Package transformer trains decoder-only language models on a device.
//
// The forward pass is the one of inference, and the backward pass is derived from it. Both run as kernels, and so does
// AdamW. A batch runs in passes with gradient accumulation, and layers are recomputed if their activations exceed a
// budget. The commands depend only on the model and the batch, so results and costs are the same on every device. A
// Network is not safe for concurrent use.
package transformer

import (
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/decoder"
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

	spec          *arch.Spec
	dev           kernel.Device
	kernels       kernel.Version
	precision     kernel.Precision
	length, batch int
	weights       arch.Weights
	params        *weights.Set
	lora          LoRAConfig // zero unless an adapter is being trained
	adapter       decoder.Adapter
	beta          float64        // zero unless the network learns from preferences
	reference     *frozenAdapter // nil unless DPO's reference model has an adapter

	decoder    *decoder.Decoder
	tape       *tensor.Tape
	arena      tensor.Arena
	recomputed int             // number of layers, from the first on, that the backward pass computes again
	ops        tensor.Recorder // holds what has yet to be submitted

	indices   kernel.Buffer // see pass
	indexData []byte        // the latest contents of indices, whose memory the next step reuses
	losses    tensor.Tensor // a row for each pass of a step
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
	n.spec = arch.Llama(arch.Config(n.Config))
	all := map[string]tensor.Tensor{}
	for _, t := range n.params.Tensors {
		all[t.Name] = n.parameter(t)
	}
	n.weights = arch.Weights{Embedding: all["token_embd.weight"], OutputNorm: all["output_norm.weight"]}
	n.weights.LMHead.Weight = n.weights.Embedding
	for l := range n.Layers {
		find := func(name string) tensor.Tensor { return all[fmt.Sprintf("blk.%d.%s.weight", l, name)] }
		linear := func(name string) arch.Linear { return arch.Linear{Weight: find(name)} }
		n.weights.Layers = append(n.weights.Layers, arch.Layer{
			AttnNorm: find("attn_norm"), FFNNorm: find("ffn_norm"),
			Q: linear("attn_q"), K: linear("attn_k"), V: linear("attn_v"), Out: linear("attn_output"),
			FeedForward: arch.FeedForward{Gate: linear("ffn_gate"), Up: linear("ffn_up"), Down: linear("ffn_down")},
		})
	}
	return n.allocate(maxKeptBytes)
}

// parameter returns the values of one of n.params.
func (n *Network) parameter(t weights.Tensor) tensor.Tensor {
	return tensor.Tensor{Operand: n.params.Find(t.Name).Value, Rows: t.Out, Cols: t.In}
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

// allocate creates everything on the device except the weights. The layers may keep so many bytes of activations.
func (n *Network) allocate(keptBytes uint64) error {
	first := n.params.Find(n.params.Tensors[0].Name)
	precision := n.precision
	if !n.kernels.IsGuarded() {
		precision = kernel.Float32Precision
	}
	n.tape = tensor.NewTape(tensor.TapeConfig{
		Device: n.dev, Kernels: n.kernels, Precision: precision, MaxLength: n.length,
		Parameters: first.Value.Buffer, Gradients: first.Slope.Buffer,
	})
	n.arena.Device = n.dev
	alloc := &tensor.Allocator{Device: n.dev}
	n.decoder = decoder.New(n.spec, &n.weights, n.tape, alloc)
	n.decoder.SumOrder = kernel.Chain
	n.indices = alloc.New(n.indicesPerToken()*n.length, n.batch).Buffer
	n.losses = alloc.New(n.batch, 1)
	if alloc.Err != nil {
		return alloc.Err
	}
	return n.reserve(keptBytes)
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

// Learn takes one optimizer step on a batch. It returns the mean loss before the step, in nats per token. For a network
// from AdaptToPreferences, the batch and the loss are as that function describes.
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
		if err := n.run(&passes[i], lossScale); err != nil {
			return err
		}
	}
	return nil
}

// run submits one such pass, after the commands that n.ops holds.
func (n *Network) run(p *pass, lossScale float64) error {
	if err := n.submit(n.ops.Take()); err != nil {
		return err
	}
	n.record(p, lossScale)
	cmds, err := n.arena.Place(n.tape)
	if err != nil {
		return err
	}
	return n.submit(cmds)
}

// optimizerStep applies the accumulated gradients and returns the mean loss.
func (n *Network) optimizerStep(passes, count int, r weights.AdamW) (float64, error) {
	n.Steps++
	if err := n.submit(append(n.ops.Take(), n.params.Step(n.Steps, r)...)); err != nil {
		return 0, err
	}
	return n.loss(passes, count)
}

// Loss returns the mean loss of a batch, in the same units as Learn, and leaves the weights unchanged.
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

// loss reads the loss of each pass, and divides their sum by count. It is the only wait of a step.
func (n *Network) loss(passes, count int) (float64, error) {
	losses, err := tensor.Read[float32](n.dev, n.losses.Slice(0, passes))
	if err != nil {
		return 0, err
	}
	sum := 0.0
	for _, loss := range losses {
		sum += float64(loss)
	}
	return sum / float64(count), nil
}

// submit runs commands, in as many lists as the device's limits require.
func (n *Network) submit(cmds []kernel.Command) error {
	lists, cost := tensor.SplitWithCost(cmds)
	n.Work = n.Work.Add(cost)
	for _, list := range lists {
		if _, err := n.dev.Submit(list); err != nil {
			return err
		}
	}
	return nil
}
