package llm

import (
	"errors"
	"fmt"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/tensor"
)

// A Stage is the part of a model that one device holds in pipeline parallelism: the layers from First to End-1.
//
// The head stage also has the tokenizer, the embedding and the language model head, so tied weights are stored once.
// A forward pass begins with StartPass on the head, goes through ContinuePass on the other stages in order, and ends
// with FinishPass on the head. Its logits are those of Forward on the whole model, bit for bit.
type Stage struct {
	Head       bool
	First, End int
}

// LayerPath returns the input path of a layer's file, for a model at path that is stored by layers.
func LayerPath(path string, layer int) string { return fmt.Sprint(path, ".layer", layer) }

// Paths returns the input paths of the files that the stage needs.
func (s Stage) Paths(path string) (all []string) {
	if s.Head {
		all = append(all, path)
	}
	for l := s.First; l < s.End; l++ {
		all = append(all, LayerPath(path, l))
	}
	return all
}

// read merges the stage's files.
func (s Stage) read(path string, open Opener) (all *gguf.File, err error) {
	if s.First < 0 || s.End < s.First || s.End > 1<<12 || s.Head && s.First != 0 || !s.Head && s.End == s.First {
		return nil, fmt.Errorf("model: invalid stage %+v", s)
	}
	for _, path := range s.Paths(path) {
		r, err := open(path)
		if err != nil {
			return nil, fmt.Errorf("model: %w", err)
		}
		f, err := gguf.Read(r, r.Size())
		if err != nil {
			return nil, err
		}
		if all == nil {
			all = f
		} else {
			all.Merge(f)
		}
	}
	if !s.Head { // The stage computes no logits, so it needs no memory for a real vocabulary.
		all.Values["tokenizer.ggml.tokens"] = []string{""}
	}
	return all, nil
}

// StartPass embeds the chunks and submits the head stage's layers.
func (b *Batch) StartPass(chunks []Chunk, prefill bool) {
	b.writeTokens(chunks)
	b.writePageTables(chunks)
	b.prepareStates(chunks...)
	b.recordLayers(b.embedChunks(chunks), chunks, prefill)
	b.flush()
}

// ContinuePass submits the stage's layers for the activations of the previous stage. Only the number of each chunk's
// tokens matters.
func (b *Batch) ContinuePass(chunks []Chunk, prefill bool, activations []byte) {
	x, ok := b.writeActivations(activations, b.Rows())
	rows := 0
	for _, c := range chunks {
		rows += len(c.Tokens)
		ok = ok && b.HasAdapter(c.Adapter) && c.Position >= 0 && c.Drafts >= 0 && c.Outputs() <= len(c.Tokens) &&
			min(c.State.From, c.State.To) >= 0 && int(max(c.State.From, c.State.To)) < max(1, b.States()) &&
			c.Position <= len(c.Pages)*kernel.PageRows-len(c.Tokens) &&
			allBelow(c.Pages, Pages(b.Room.Cache)) && b.hasWindowPages(&c)
	}
	if !ok || rows != x.Rows || rows == 0 {
		b.keepError(errActivations)
		return
	}
	b.writePageTables(chunks)
	b.prepareStates(chunks...)
	b.recordLayers(x, chunks, prefill)
	b.flush()
}

func allBelow(pages []int32, n int) bool {
	return !slices.ContainsFunc(pages, func(p int32) bool { return p < 0 || int(p) >= n })
}

var errActivations = errors.New("model: the activations from another stage do not match their pass")

func (b *Batch) writeActivations(activations []byte, mostRows int) (x tensor.Tensor, ok bool) {
	x = b.decoder.Buffers.Hidden.Slice(0, len(activations)/(4*b.Dim))
	if ok = x.Rows <= mostRows && len(activations) == 4*b.Dim*x.Rows; ok && x.Rows > 0 {
		b.keepError(b.dev.Write(x.Buffer, 0, activations))
	}
	return x, ok
}

// Activations waits for StartPass or ContinuePass, and returns the residual stream as float32 rows. After the model's
// final layer, it returns only the rows that get logits.
func (b *Batch) Activations(chunks []Chunk) (all []byte) {
	final, end := b.firstLayer+len(b.weights.Layers) == b.Layers, 0
	for _, c := range chunks {
		n := len(c.Tokens)
		end += n
		if final {
			n = c.Outputs()
		}
		if n > 0 && b.Err == nil {
			x := b.decoder.Buffers.Hidden.Slice(end-n, n)
			all = append(all, make([]byte, 4*n*b.Dim)...)
			b.Err = b.dev.Read(x.Buffer, x.Offset, all[len(all)-4*n*b.Dim:])
		}
	}
	return all
}

// FinishPass computes the logits of the chunks on the head stage, from the activations of the last stage.
func (b *Batch) FinishPass(chunks []Chunk, activations []byte) {
	outputs := 0
	for _, c := range chunks {
		outputs += c.Outputs()
	}
	x, ok := b.writeActivations(activations, b.Outputs())
	if !ok || x.Rows != outputs {
		b.keepError(errActivations)
	} else if outputs > 0 {
		b.decoder.FinalNorm(x, 0)
		b.recordLogits(outputs)
		b.selected = nil
		b.flush()
	}
}
