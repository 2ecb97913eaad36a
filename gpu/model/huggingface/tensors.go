package huggingface

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/safetensors"
)

var ggufTypes = map[string]gguf.Type{"F32": gguf.F32, "F16": gguf.F16, "BF16": gguf.BF16}

// A source is a tensor in a shard.
type source struct {
	gguf.Tensor
	data *io.SectionReader
}

// A translator adds the tensors of the shards to a GGUF file.
type translator struct {
	config
	file    *gguf.File
	sources map[string]map[int]source // by GGUF name and expert
	count   int
}

// maxTensors bounds the tensors of all shards together. Qwen3-235B has 36,945.
const maxTensors = 1 << 17

func newTranslator(c config, f *gguf.File) translator {
	return translator{config: c, file: f, sources: map[string]map[int]source{}}
}

func (t *translator) readShard(r *io.SectionReader, index int) error {
	header, err := safetensors.ReadHeader(r, uint64(r.Size()))
	if err != nil {
		return err
	}
	total := uint64(0)
	for _, original := range header.Names() {
		if unneeded.MatchString(original) || t.inTower(original) {
			continue
		}
		size, err := t.addSource(r, index, header, original)
		if err != nil {
			return fmt.Errorf("tensor %.80q: %v", original, err)
		}
		// Tensors that share their bytes would let a small file convert to a huge one.
		if total += size; total > uint64(r.Size())-header.DataStart {
			return fmt.Errorf("tensor %.80q overlaps another tensor", original)
		}
	}
	return t.readTower(r, index, header)
}

func (t *translator) addSource(r io.ReaderAt, shard int, h *safetensors.Header, original string) (uint64, error) {
	name, expert, err := t.ggufName(languagePrefix.ReplaceAllString(original, "$1"))
	if err != nil {
		return 0, err
	}
	read, rank := h.Tensor, 2
	switch {
	case t.family.ClampedExperts && (strings.HasSuffix(name, ".blocks") || strings.HasSuffix(name, ".scales")):
		read, rank = h.Bytes, 4
	case strings.HasSuffix(original, "_proj") || strings.HasSuffix(name, "conv1d.weight"): // The former has all experts.
		rank = 3
	}
	x, err := read(original)
	if err != nil {
		return 0, err
	}
	if len(x.Shape) == 0 || len(x.Shape) > rank {
		return 0, fmt.Errorf("shape %d is neither a vector nor a matrix", x.Shape)
	}
	if _, twice := t.sources[name][expert]; twice || t.count == maxTensors {
		return 0, fmt.Errorf("it is a duplicate, or exceeds the limit of %d tensors", maxTensors)
	}
	t.count++
	if t.sources[name] == nil {
		t.sources[name] = map[int]source{}
	}
	slices.Reverse(x.Shape)
	offset, size := h.DataStart+x.Offsets[0], x.Offsets[1]-x.Offsets[0]
	t.sources[name][expert] = source{
		gguf.Tensor{Type: ggufTypes[x.DType], Shape: x.Shape, Offset: offset, Size: size, Split: shard},
		io.NewSectionReader(r, int64(offset), int64(size)),
	}
	return size, nil
}

// finish adds every tensor in GGUF's layout.
func (t *translator) finish() error {
	err := t.tieEmbeddings()
	if err == nil && t.family.SizesByLayer {
		err = t.checkMixedTensors()
	} else if err == nil && t.family.LinearAttention {
		err = t.checkLinearLayers()
	}
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(t.sources)) {
		switch s := t.sources[name][0]; {
		case strings.Contains(name, "_exps.") && t.family.ClampedExperts:
			err = t.addClampedExperts(name, s)
		case strings.Contains(name, "_exps.weight") && len(s.Shape) < 3:
			err = t.stackExperts(name)
		case t.family.LinearAttention && deltaNetName.MatchString(name):
			err = t.addDeltaNet(name, s)
		case strings.HasSuffix(name, "_inp_shexp.weight"):
			t.file.AddApart(name, s.Type, []uint64{s.Elements()}, s.data)
		case t.family.NormOffset && strings.HasSuffix(name, "norm.weight"):
			err = t.addOne(name, s.Tensor)
		case !t.family.NeoXRoPE && strings.Contains(name, ".attn_q."):
			err = t.interleave(name, s, uint64(t.Heads))
		case !t.family.NeoXRoPE && strings.Contains(name, ".attn_k."):
			err = t.interleave(name, s, uint64(t.KVHeads))
		default:
			t.file.Tensors[name] = s.Tensor
		}
		if err != nil {
			return fmt.Errorf("tensor %s: %v", name, err)
		}
	}
	for name, values := range t.ropeTensors() {
		t.addVector(name, values)
	}
	return nil
}

// tieEmbeddings drops a language model head that only repeats the embedding. Like transformers, it keeps one that
// differs, whatever config.json says.
func (t *translator) tieEmbeddings() error {
	head, hasHead := t.sources["output.weight"][0]
	embedding, hasEmbedding := t.sources["token_embd.weight"][0]
	if hasEmbedding && !hasHead && !t.Shared {
		return errors.New("the shards have no lm_head, but tie_word_embeddings is not set")
	}
	if !t.Shared || !hasHead || !hasEmbedding || head.Type != embedding.Type || head.Size != embedding.Size {
		return nil
	}
	same, other := true, make([]byte, 1<<18)
	err := t.file.Chunks(head.Tensor, uint64(len(other)), func(off uint64, p []byte) error {
		_, err := io.ReadFull(io.NewSectionReader(embedding.data, int64(off), int64(len(p))), other[:len(p)])
		same = same && bytes.Equal(p, other[:len(p)])
		return err
	})
	if same {
		delete(t.sources, "output.weight")
	}
	return err
}

func (t *translator) addVector(name string, values []float32) {
	data, _ := binary.Append(nil, binary.LittleEndian, values) // float32 has a fixed size.
	t.file.AddApart(name, gguf.F32, []uint64{uint64(len(values))}, bytes.NewReader(data))
}

// addOne converts a norm that scales by one plus the stored weight.
func (t *translator) addOne(name string, x gguf.Tensor) error {
	if len(x.Shape) != 1 || x.Shape[0] > maxDimension {
		return fmt.Errorf("shape %d is not that of a norm", x.Shape)
	}
	values, err := t.file.Floats(x)
	for i := range values {
		values[i]++
	}
	t.addVector(name, values)
	return err
}

// interleave reorders the rows of a query or key projection. RoPE rotates pairs of elements, which are half a head
// apart in Hugging Face models and adjacent in GGUF's llama architecture.
func (t *translator) interleave(name string, s source, heads uint64) error {
	rows := s.Shape[len(s.Shape)-1]
	if rows%(2*heads) != 0 {
		return errors.New("its rows do not divide evenly into the attention heads that config.json declares")
	}
	head, size := int64(rows/heads), int64(s.Size/rows)
	t.file.AddApart(name, s.Type, s.Shape, blockReader{size, int64(rows), func(row int64) (io.ReaderAt, int64) {
		i := row % head
		return s.data, (row - i + i%2*(head/2) + i/2) * size
	}})
	return nil
}

// stackExperts joins the matrices of all experts into one tensor with three dimensions.
func (t *translator) stackExperts(name string) error {
	all := t.sources[name]
	if int64(len(all)) != t.Experts {
		return fmt.Errorf("the shards have %d experts, but config.json declares %d", len(all), t.Experts)
	}
	for i := range len(all) {
		if e, ok := all[i]; !ok || e.Type != all[0].Type || !slices.Equal(e.Shape, all[0].Shape) {
			return fmt.Errorf("expert %d is missing, or differs from the first in type or shape", i)
		}
	}
	t.file.AddApart(name, all[0].Type, append(slices.Clone(all[0].Shape), uint64(len(all))),
		blockReader{int64(all[0].Size), t.Experts, func(i int64) (io.ReaderAt, int64) { return all[int(i)].data, 0 }})
	return nil
}
