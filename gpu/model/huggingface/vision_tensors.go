package huggingface

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/safetensors"
	"idlemesh/gpu/model/internal/vision"
)

var (
	// languagePrefix matches the modules under which SmolVLM and Gemma 3 keep their language model.
	languagePrefix = regexp.MustCompile(`^(model\.)text_model\.|^language_model\.`)
	towerPrefix    = regexp.MustCompile(
		`^(model\.)?((vision_tower|vision_model|visual|connector|multi_modal_projector|embed_vision)\.)+`)
)

// towerNames translates the rest of a tensor's name. Package vision refuses a name that it does not know.
var towerNames = strings.NewReplacer(
	"embeddings.patch_embedding", "patch", "patch_embedder.input_proj", "patch", "patch_embed.proj", "patch",
	"embeddings.position_embedding", "positions", "pos_embed", "positions",
	"patch_embedder.position_embedding_table", "positions.weight",
	"encoder.layers", "blk", "blocks", "blk", ".linear.", ".",
	"layer_norm1", "attn_norm", "norm1", "attn_norm", "input_layernorm", "attn_norm",
	"layer_norm2", "ffn_norm", "norm2", "ffn_norm", "pre_feedforward_layernorm", "ffn_norm",
	"post_attention_layernorm", "attn_post_norm", "post_feedforward_layernorm", "ffn_post_norm",
	"self_attn.q_proj", "attn_q", "self_attn.k_proj", "attn_k", "self_attn.v_proj", "attn_v", "attn.qkv", "attn_qkv",
	"self_attn.out_proj", "attn_out", "self_attn.o_proj", "attn_out", "attn.proj", "attn_out",
	"self_attn.q_norm", "attn_q_norm", "self_attn.k_norm", "attn_k_norm",
	"mlp.fc1", "ffn_up", "mlp.linear_fc1", "ffn_up", "mlp.up_proj", "ffn_up", "mlp.gate_proj", "ffn_gate",
	"mlp.fc2", "ffn_down", "mlp.linear_fc2", "ffn_down", "mlp.down_proj", "ffn_down",
	"post_layernorm", "post_norm", "merger.norm", "post_norm", "mm_soft_emb_norm", "pooled_norm",
	"merger.linear_fc1", "merger", "merger.linear_fc2", "projection", "modality_projection.proj", "projection",
	"embedding_projection", "projection", "mm_input_projection_weight", "projection.weight",
)

// maxReordered bounds the elements of a tensor that is rearranged in memory. Gemma 3's projector has 6 million.
const maxReordered = 1 << 24

func (c *config) inTower(original string) bool {
	return c.multimodal && towerPrefix.MatchString(original)
}

// readTower adds the tensors of the vision tower in one shard, if the model takes images.
func (t *translator) readTower(r *io.SectionReader, shard int, h *safetensors.Header) error {
	total := h.DataStart
	for _, original := range h.Names() {
		name := towerNames.Replace(towerPrefix.ReplaceAllString(original, ""))
		if t.tower == nil || !t.inTower(original) || strings.HasPrefix(name, "head.") { // SigLIP's pooling is unused.
			continue
		}
		x, err := h.Tensor(original)
		offset, size := h.DataStart+x.Offsets[0], x.Offsets[1]-x.Offsets[0]
		_, twice := t.file.Tensors[vision.Prefix+name]
		if total += size; err == nil && (twice || total > uint64(r.Size()) || len(t.file.Tensors) >= maxTensors) {
			err = fmt.Errorf("it repeats or overlaps another tensor, or exceeds the limit of %d", maxTensors)
		}
		slices.Reverse(x.Shape)
		if err == nil {
			err = t.addTowerTensor(vision.Prefix+name, source{
				Type: ggufTypes[x.DType], Shape: x.Shape, Offset: offset, Size: size, Split: shard,
				data: io.NewSectionReader(r, int64(offset), int64(size)),
			})
		}
		if err != nil {
			return fmt.Errorf("tensor %.80q: %v", original, err)
		}
	}
	return nil
}

func (t *translator) addTowerTensor(name string, s source) error {
	switch rank, own := len(s.Shape), strings.TrimPrefix(name, vision.Prefix); {
	case rank == 0:
		s.Shape = []uint64{1}
	case own == "pooled_norm.weight":
		return t.addOne(name, s.Tensor)
	case own == "positions.weight":
		s.Shape = []uint64{s.Shape[0], s.Elements() / s.Shape[0]}
	case own == "patch.weight" && rank > 3 && s.Shape[rank-2] == 3:
		// The colour becomes the innermost axis. Qwen sees an image as equal frames, so their filters add up.
		pixels, filters := s.Shape[0]*s.Shape[1], s.Shape[rank-1]
		perColour := s.Elements() / filters / 3
		return t.scatter(name, s, 3*pixels, filters, func(i uint64) uint64 {
			return (i/perColour/3*pixels+i%pixels)*3 + i/perColour%3
		})
	case own == "projection.weight" && rank == 2 && t.tower.Kind == vision.Gemma3: // It is stored transposed.
		out, in := s.Shape[0], s.Shape[1]
		return t.scatter(name, s, in, out, func(i uint64) uint64 { return i%out*in + i/out })
	case strings.Contains(name, "_qkv.") && s.Shape[rank-1]%3 == 0:
		s.Shape[rank-1], s.Size = s.Shape[rank-1]/3, s.Size/3
		for _, part := range []string{"q", "k", "v"} {
			t.file.Tensors[strings.Replace(name, "qkv", part, 1)] = s.Tensor
			s.Offset += s.Size
		}
		return nil
	case strings.Contains(name, ".ffn_up."), strings.Contains(name, ".ffn_gate."):
		t.padAxis(name, s, rank-1)
		return nil
	case strings.HasSuffix(name, ".ffn_down.weight"):
		t.padAxis(name, s, 0)
		return nil
	}
	t.file.Tensors[name] = s.Tensor
	return nil
}

// scatter adds a float32 matrix, to whose element target(i) it adds element i of the source.
func (t *translator) scatter(name string, s source, columns, rows uint64, target func(i uint64) uint64) error {
	if s.Elements() > maxReordered {
		return fmt.Errorf("it exceeds the limit of %d elements", maxReordered)
	}
	values, err := t.file.Floats(s.Tensor)
	sums := make([]float32, columns*rows)
	for i, v := range values {
		sums[target(uint64(i))] += v
	}
	data, _ := binary.Append(nil, binary.LittleEndian, sums) // float32 has a fixed size.
	t.file.AddApart(name, gguf.F32, []uint64{columns, rows}, bytes.NewReader(data))
	return err
}

func wholeBlocks(n int) int { return (n + kernel.Block - 1) / kernel.Block * kernel.Block }

// padAxis widens a feed-forward network with zeros, because kernels read 16-bit weights only in whole blocks, and
// SigLIP's width of 4,304 is not a multiple of those.
func (t *translator) padAxis(name string, s source, axis int) {
	count := int64(1)
	for _, n := range s.Shape[axis+1:] {
		count *= int64(n)
	}
	size, from, to := int64(s.Size)/count, int64(s.Shape[axis]), int64(wholeBlocks(int(s.Shape[axis])))
	s.Shape[axis] = uint64(to)
	t.file.AddApart(name, s.Type, s.Shape, blockReader{size / from * to, count, func(i int64) (io.ReaderAt, int64) {
		return zeroExtended{io.NewSectionReader(s.data, i*size, size)}, 0
	}})
}

// zeroExtended reads zeros beyond the end of a section.
type zeroExtended struct{ section *io.SectionReader }

func (z zeroExtended) ReadAt(p []byte, off int64) (int, error) {
	stored := int(min(max(z.section.Size()-off, 0), int64(len(p))))
	if n, err := z.section.ReadAt(p[:stored], off); n < stored {
		return n, err
	}
	clear(p[stored:])
	return len(p), nil
}

func (t *translator) checkTower() error {
	if t.tower == nil {
		return nil
	}
	return t.tower.Check(t.file, int(t.Dim))
}
