package devicetest

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/tokenizer"
)

// These are the sizes of the language model, which is the smallest whose rows fit the blocks of Q4_K.
const modelDim, modelHidden, modelLayers, modelHeads, modelKVHeads, modelVocab = 256, 512, 2, 4, 2, 256

// languageModel returns a GGUF file of a byte-level Llama with random weights, in the types of Q4_K_M. It is the same
// on every platform.
func languageModel() ([]byte, error) {
	const kvDim = modelDim / modelHeads * modelKVHeads
	random := rand.NewChaCha8([32]byte{})
	parts := []gguf.Part{
		randomMatrix(random, "token_embd", gguf.Q4K, modelDim, modelVocab),
		randomMatrix(random, "output", gguf.Q6K, modelDim, modelVocab),
		ones("output_norm"),
	}
	for i := range modelLayers {
		layer := fmt.Sprintf("blk.%d.", i)
		parts = append(parts, ones(layer+"attn_norm"), ones(layer+"ffn_norm"),
			randomMatrix(random, layer+"attn_q", gguf.Q4K, modelDim, modelDim),
			randomMatrix(random, layer+"attn_k", gguf.Q4K, modelDim, kvDim),
			randomMatrix(random, layer+"attn_v", gguf.Q6K, modelDim, kvDim),
			randomMatrix(random, layer+"attn_output", gguf.Q4K, modelDim, modelDim),
			randomMatrix(random, layer+"ffn_gate", gguf.Q4K, modelDim, modelHidden),
			randomMatrix(random, layer+"ffn_up", gguf.Q4K, modelDim, modelHidden),
			randomMatrix(random, layer+"ffn_down", gguf.Q6K, modelHidden, modelDim))
	}
	var file bytes.Buffer
	err := gguf.Write(&file, map[string]any{
		"general.architecture":                   "llama",
		"llama.context_length":                   int64(256),
		"llama.embedding_length":                 int64(modelDim),
		"llama.feed_forward_length":              int64(modelHidden),
		"llama.block_count":                      int64(modelLayers),
		"llama.attention.head_count":             int64(modelHeads),
		"llama.attention.head_count_kv":          int64(modelKVHeads),
		"llama.attention.layer_norm_rms_epsilon": 1e-5,
		"tokenizer.ggml.model":                   "gpt2",
		"tokenizer.ggml.pre":                     "qwen2",
		"tokenizer.ggml.tokens":                  tokenizer.Bytes(),
		"tokenizer.ggml.merges":                  []string{},
		"tokenizer.ggml.bos_token_id":            int64('\n'),
		"tokenizer.ggml.add_bos_token":           true,
	}, parts)
	return file.Bytes(), err
}

// ones returns the weight of a norm that scales nothing.
func ones(name string) gguf.Part {
	one := binary.LittleEndian.AppendUint32(nil, math.Float32bits(1))
	data := bytes.Repeat(one, modelDim)
	return gguf.Part{Name: name + ".weight", Type: gguf.F32, Shape: []uint64{modelDim}, Data: data}
}

// randomMatrix returns random blocks of Q4_K or Q6_K. Their binary16 scales centre the weights on zero, with a standard
// deviation of about 1/16, which keeps the variance of a row of modelDim values.
func randomMatrix(random *rand.ChaCha8, name string, t gguf.Type, in, out int) gguf.Part {
	const (
		blockWeights, q4Bytes, q6Bytes = 256, 144, 210
		q4Scale, q4Minimum, q6Scale    = 0x0c00, 0x1780, 0x0300
	)
	var data []byte
	for range in * out / blockWeights {
		var block []byte
		if t == gguf.Q4K {
			block = make([]byte, q4Bytes)
			random.Read(block)
			binary.LittleEndian.PutUint16(block, q4Scale)
			binary.LittleEndian.PutUint16(block[2:], q4Minimum)
		} else {
			block = make([]byte, q6Bytes)
			random.Read(block)
			binary.LittleEndian.PutUint16(block[q6Bytes-2:], q6Scale)
		}
		data = append(data, block...)
	}
	return gguf.Part{Name: name + ".weight", Type: t, Shape: []uint64{uint64(in), uint64(out)}, Data: data}
}
