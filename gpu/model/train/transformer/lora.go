package transformer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/lora"
	"idlemesh/gpu/model/train/weights"
)

// A LoRAConfig describes an adapter of the given rank, whose output is scaled by Alpha/Rank.
type LoRAConfig struct {
	Rank  int
	Alpha float64
	Seed  uint64
}

func (t LoRAConfig) scale() float64 { return t.Alpha / float64(t.Rank) }

// A Base is the pretrained model in a job input.
type Base struct {
	Device llm.InputDevice
	Path   string // for a split model, the path of its first part
	File   *gguf.File
	// Kernels is the version of the kernel table that the device accepts. It affects the speed, but not the results.
	Kernels kernel.Version
}

// Adapt returns a network that trains a LoRA adapter on every projection of a frozen base model. The base weights stay
// in their stored types on the device.
func Adapt(b Base, length, batch int, lora LoRAConfig) (*Network, error) {
	c, err := llm.ConfigOf(b.File)
	if err != nil {
		return nil, err
	}
	if lora.Rank <= 0 || lora.Rank > min(c.Dim, c.Hidden) {
		return nil, fmt.Errorf("invalid LoRA rank %d for a model of width %d", lora.Rank, c.Dim)
	}
	n := &Network{Config: c, dev: b.Device, kernels: b.Kernels, length: length, batch: batch, lora: lora}
	if n.ropeFactors, err = llm.RoPEFactors(b.File, c); err != nil {
		return nil, err
	}
	ld := b.loader()
	err = n.build(func(name string, shape ...int) weights.Weight {
		return weights.Weight{Value: ld.Load(name, shape...).Operand}
	})
	n.loadOptional(ld)
	if err = cmp.Or(ld.Err, err); err != nil {
		return nil, fmt.Errorf("model: %w", err)
	}
	if err := n.attachLoRA(); err != nil {
		return nil, err
	}
	return n, n.allocateScratch(n.capacity())
}

// loader returns a loader that maps each part of the model up to the end of its last tensor.
func (b Base) loader() *tensor.Loader {
	ld := &tensor.Loader{Device: b.Device, File: b.File}
	for _, t := range b.File.Tensors {
		if t.Apart {
			continue
		}
		for len(ld.Parts) <= t.Split {
			ld.Parts = append(ld.Parts, tensor.Part{Path: llm.PartPath(b.Path, len(ld.Parts))})
		}
		ld.Parts[t.Split].Size = max(ld.Parts[t.Split].Size, t.Offset+t.Size)
	}
	return ld
}

// loadOptional loads the biases and QK norms, which only some models have.
func (n *Network) loadOptional(ld *tensor.Loader) {
	n.eachMatrix(func(name string, w *matrix) { w.bias = ld.Optional(name+".bias", int(w.out)).Operand })
	for i := range n.layers {
		n.layers[i].normQ.Value = ld.Optional(fmt.Sprintf("blk.%d.attn_q_norm.weight", i), n.Head).Operand
		n.layers[i].normK.Value = ld.Optional(fmt.Sprintf("blk.%d.attn_k_norm.weight", i), n.Head).Operand
	}
}

// matrices returns the projections of a layer by their GGUF names.
func (l *layer) matrices() map[string]*matrix {
	return map[string]*matrix{"attn_q": &l.q, "attn_k": &l.k, "attn_v": &l.v, "attn_output": &l.o,
		"ffn_gate": &l.gate, "ffn_up": &l.up, "ffn_down": &l.down}
}

// attachLoRA creates the trainable adapter weights.
func (n *Network) attachLoRA() error {
	var all []weights.Tensor
	n.eachMatrix(func(name string, w *matrix) {
		all = append(all, weights.Tensor{Name: name + ".weight.lora_a", In: int(w.in), Out: n.lora.Rank},
			// B starts at zero, so the adapted model initially equals the base.
			weights.Tensor{Name: name + ".weight.lora_b", In: n.lora.Rank, Out: int(w.out), Plain: true})
	})
	set, err := weights.New(n.dev, all)
	if err != nil {
		return err
	}
	if err := set.Init(n.lora.Seed, 1, 0); err != nil {
		return err
	}
	n.params = set
	count := 0
	n.eachMatrix(func(name string, w *matrix) {
		w.loraA, w.loraB = set.Find(name+".weight.lora_a"), set.Find(name+".weight.lora_b")
		w.index, count = count%projections, count+1
	})
	numbers := make([]int32, kernel.ChainLength)
	for i := range numbers {
		numbers[i] = int32(i)
	}
	alloc := tensor.Allocator{Device: n.dev}
	rows := alloc.New(kernel.ChainLength, 1).As(kernel.I32)
	if n.rowNumbers = rows.Operand; alloc.Err != nil {
		return alloc.Err
	}
	return tensor.Write(n.dev, rows, numbers)
}

// eachMatrix visits the projections of all layers in a fixed order.
func (n *Network) eachMatrix(do func(name string, w *matrix)) {
	for i := range n.layers {
		all := n.layers[i].matrices()
		for _, name := range slices.Sorted(maps.Keys(all)) {
			do(fmt.Sprintf("blk.%d.%s", i, name), all[name])
		}
	}
}

// Adapter returns the trained adapter of a network created by Adapt.
func (n *Network) Adapter() (*lora.Adapter, error) {
	a := &lora.Adapter{Rank: n.lora.Rank, Alpha: n.lora.Alpha, Tensors: map[string]lora.Tensor{}}
	for _, t := range n.params.Tensors {
		data, err := n.params.Read(t)
		if err != nil {
			return nil, err
		}
		a.Tensors[t.Name] = lora.Tensor{Rows: t.Out, Columns: t.In, Data: data}
	}
	return a, nil
}
