package transformer

import (
	"fmt"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/train/weights"
)

// momentsTensor names the checkpoint tensor that holds AdamW's moment estimates.
const momentsTensor = "train.means"

// Values returns the network's GGUF metadata, except for the tokenizer.
func (n *Network) Values() map[string]any {
	v := map[string]any{
		"general.architecture": "llama", "llama.attention.layer_norm_rms_epsilon": n.Epsilon,
		"llama.rope.freq_base": n.Base,
	}
	for name, size := range map[string]int{
		"embedding_length": n.Dim, "feed_forward_length": n.Hidden, "block_count": n.Layers,
		"context_length":       n.Context,
		"attention.head_count": n.Heads, "attention.head_count_kv": n.KVHeads, "rope.dimension_count": n.Head,
	} {
		v["llama."+name] = int64(size)
	}
	return v
}

// Parts returns the weights as GGUF tensors. For a checkpoint it appends the optimizer state.
func (n *Network) Parts(checkpoint bool) ([]gguf.Part, error) {
	var parts []gguf.Part
	for _, t := range n.params.Tensors {
		data, err := n.params.Read(t)
		if err != nil {
			return nil, err
		}
		part := gguf.Part{Name: t.Name, Shape: []uint64{uint64(t.In)}, Data: data}
		if !t.Plain {
			part.Shape = append(part.Shape, uint64(t.Out))
		}
		parts = append(parts, part)
	}
	if !checkpoint {
		return parts, nil
	}
	data, err := n.params.ReadMoments()
	return append(parts, gguf.Part{Name: momentsTensor, Shape: []uint64{n.params.Moments()}, Data: data}), err
}

// Resume restores a network from a checkpoint that was written after the given number of steps.
func Resume(dev kernel.Device, f *gguf.File, length, batch, steps int) (*Network, error) {
	c, err := llm.ConfigOf(f)
	if err != nil {
		return nil, err
	}
	c.Shared = true
	set, err := weights.New(dev, tensorsOf(c))
	if err != nil {
		return nil, err
	}
	load := func(name string, size uint64, write func(off uint64, p []byte) error) error {
		t, ok := f.Tensors[name]
		if !ok || t.Type != gguf.F32 || t.Size != 4*size {
			return fmt.Errorf("checkpoint: %w: tensor %s has %d bytes, want %d", gguf.ErrFormat, name, t.Size, 4*size)
		}
		return f.Stream(t, kernel.F32, write)
	}
	for _, t := range set.Tensors {
		if err := load(t.Name, t.Size(), func(off uint64, p []byte) error { return set.Write(t, off, p) }); err != nil {
			return nil, err
		}
	}
	if err := load(momentsTensor, set.Moments(), set.WriteMoments); err != nil {
		return nil, err
	}
	n := &Network{Config: c, Steps: steps, dev: dev, params: set, length: length, batch: batch}
	return n, n.buildTrainable()
}
