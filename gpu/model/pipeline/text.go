package pipeline

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"idlemesh/gpu/model/hftokenizer"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/protocol"
)

const (
	// batchTokens limits the tokens in one run of the graph, including padding, unless a single text has more.
	batchTokens = 1024
	// lengthStep is the granularity of padding. It makes shapes recur, so that the session can replay their commands.
	lengthStep = 4
	// defaultMaxTokens applies to an exported model whose files name no limit.
	defaultMaxTokens = 512
)

// errTooLong is wrapped by the error for a text that exceeds the model's limit.
var errTooLong = errors.New(`shorten it, or set "truncate" to true`)

// A textEncoder turns texts into the inputs of a graph.
type textEncoder struct {
	*hftokenizer.Tokenizer
	sentenceConfig
}

// openText makes the model take texts. The positions are the architecture's limit, or zero if that is unknown.
func (m *Model) openText(open Opener, s sentenceConfig, positions int) error {
	limit := cmp.Or(s.maxTokens, positions, defaultMaxTokens)
	m.Task, m.MaxTokens = s.task, min(limit, cmp.Or(positions, limit), cmp.Or(m.MaxTokens, limit))
	if m.MaxTokens < 1 || m.MaxTokens > 1<<16 {
		return fmt.Errorf("the limit of %d tokens is out of range", m.MaxTokens)
	}
	if m.Task == Embedding {
		m.Pooling = cmp.Or(m.Pooling, s.pooling)
		m.Normalize = s.normalize
		if !slices.Contains(Poolings(), m.Pooling) {
			return fmt.Errorf("the pooling is %.40q, want one of %s", m.Pooling, strings.Join(Poolings(), ", "))
		}
	}
	t, err := open.tokenizer()
	m.text = &textEncoder{t, s}
	return err
}

// takesTokens reports whether a graph has the inputs of a text encoder, for any number and length of texts.
func takesTokens(g *onnx.Model) bool {
	found := map[string]bool{}
	for _, in := range g.Inputs {
		if in.Type != onnx.Int64 && in.Type != onnx.Int32 || !slices.Equal(in.Shape, []int{-1, -1}) {
			return false
		}
		found[in.Name] = true
	}
	delete(found, "token_type_ids")
	return len(found) == 2 && found["input_ids"] && found["attention_mask"]
}

// textOutput returns the index of the output that a task needs, or -1.
func textOutput(g *onnx.Model, task Task) int {
	// A sentence_embedding is already pooled. It comes last so that Options.Pooling has an effect where it can.
	names := map[Task][]string{
		Embedding: {"last_hidden_state", "token_embeddings", "sentence_embedding"}, Rerank: {"logits"},
	}
	for _, name := range names[task] {
		if i := slices.IndexFunc(g.Outputs, func(o onnx.Info) bool { return o.Name == name }); i >= 0 {
			return i
		}
	}
	return -1
}

// tokenize returns the model's input for the i-th text of a request.
func (m *Model) tokenize(q *protocol.Texts, i int) (e hftokenizer.Encoding, err error) {
	limit, what, text := 0, "input", q.Texts[i]
	if q.Truncate {
		limit = m.MaxTokens
	}
	switch {
	case m.Task == Rerank:
		what = "the query with document"
		e, err = m.text.EncodePair(strings.TrimSpace(q.Query), strings.TrimSpace(text.String), limit)
	case len(text.Tokens) > 0:
		if slices.Min(text.Tokens) < 0 || int(slices.Max(text.Tokens)) >= m.text.Size() {
			return e, fmt.Errorf("input %d has a token outside the vocabulary of %d", q.First+i, m.text.Size())
		}
		e.IDs = text.Tokens[:min(len(text.Tokens), cmp.Or(limit, len(text.Tokens)))]
	default:
		s := strings.TrimSpace(m.text.prefix + text.String)
		if m.text.lowerCase {
			s = strings.ToLower(s)
		}
		e, err = m.text.Encode(s, limit)
	}
	switch {
	case err != nil:
	case len(e.IDs) == 0:
		err = fmt.Errorf("%s %d has no tokens", what, q.First+i)
	case len(e.IDs) > m.MaxTokens:
		err = fmt.Errorf("%s %d has %d tokens, but the model takes %d; %w", what, q.First+i, len(e.IDs), m.MaxTokens,
			errTooLong)
	}
	return e, err
}

// encodeTexts returns a vector for each text, and the number of tokens. It batches texts of similar length. Texts of
// different requests never share a batch, so a result depends only on its request.
func (m *Model) encodeTexts(s *onnx.Session, q *protocol.Texts) (vectors [][]byte, tokens int, err error) {
	encodings, order := make([]hftokenizer.Encoding, len(q.Texts)), make([]int, len(q.Texts))
	for i := range q.Texts {
		if encodings[i], err = m.tokenize(q, i); err != nil {
			return nil, 0, err
		}
		order[i], tokens = i, tokens+len(encodings[i].IDs)
	}
	slices.SortStableFunc(order, func(a, b int) int { return len(encodings[b].IDs) - len(encodings[a].IDs) })
	vectors = make([][]byte, len(order))
	for len(order) > 0 {
		length := min((len(encodings[order[0]].IDs)+lengthStep-1)/lengthStep*lengthStep, m.MaxTokens)
		var batch []hftokenizer.Encoding
		for _, i := range order[:min(len(order), max(1, batchTokens/length))] {
			if n := len(encodings[i].IDs); n+lengthStep > length*3/4 { // A shorter text would be mostly padding.
				batch = append(batch, encodings[i])
			}
		}
		results, err := m.encodeBatch(s, batch, length)
		if err != nil {
			return nil, 0, err
		}
		for i, v := range results {
			vectors[order[i]] = onnx.FromFloat32("", []int{len(v)}, v).Data
		}
		order = order[len(batch):]
	}
	return vectors, tokens, nil
}

// tokenInputs returns the graph's inputs for a batch that is padded to a length. The attention mask hides the padding,
// so its token ID does not matter.
func (m *Model) tokenInputs(batch []hftokenizer.Encoding, length int) (inputs []onnx.Tensor) {
	for _, in := range m.graph.Inputs {
		size := in.Type.Size()
		t := onnx.Tensor{Name: in.Name, Type: in.Type, Shape: []int{len(batch), length}}
		t.Data = make([]byte, len(batch)*length*size)
		for row, e := range batch {
			values := e.IDs
			switch in.Name {
			case "attention_mask":
				values = slices.Repeat([]int32{1}, len(e.IDs))
			case "token_type_ids":
				values = e.TypeIDs
			}
			for i, v := range values {
				binary.LittleEndian.PutUint32(t.Data[(row*length+i)*size:], uint32(v))
			}
		}
		inputs = append(inputs, t)
	}
	return inputs
}

func (m *Model) encodeBatch(s *onnx.Session, batch []hftokenizer.Encoding, length int) ([][]float32, error) {
	outputs, err := s.Run(m.tokenInputs(batch, length)...)
	if err != nil {
		return nil, err
	}
	out := outputs[textOutput(m.graph, m.Task)]
	values, err := out.Float32s()
	perToken := len(out.Shape) == 3 && out.Shape[1] == length && m.Task == Embedding
	if err != nil || len(values) == 0 || !perToken && len(out.Shape) != 2 || out.Shape[0] != len(batch) {
		return nil, cmp.Or(err, fmt.Errorf("output %q has the unexpected shape %d", out.Name, out.Shape))
	}
	vectors, width := slices.Collect(slices.Chunk(values, len(values)/len(batch))), out.Shape[len(out.Shape)-1]
	for i, e := range batch {
		if perToken {
			vectors[i] = pool(m.Pooling, vectors[i][:len(e.IDs)*width], width)
		}
		if m.Normalize {
			normalize(vectors[i])
		}
	}
	return vectors, nil
}
