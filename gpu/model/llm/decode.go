package llm

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"idlemesh/gpu/model/internal/decoder"
	"idlemesh/gpu/model/internal/tensor"
)

// ErrFull is returned when the KV cache has no space for another token.
var ErrFull = errors.New("the model's context is full")

// SamplingParams control how the next token is sampled.
type SamplingParams struct {
	// Temperature divides the logits. Zero selects greedy decoding.
	Temperature float32
	// TopP is the probability mass of nucleus sampling. Zero disables it.
	TopP float32
	// Seed makes sampling reproducible: the same seed and prompt give the same tokens.
	Seed uint64
}

func (p SamplingParams) at(pos int) tensor.Sampling {
	return tensor.Sampling{Seed: p.Seed, Position: pos, Temperature: p.Temperature, TopP: p.TopP}
}

// Next appends tokens to the sequence and samples the token that follows them.
func (m *Model) Next(tokens []int32, params SamplingParams) (int32, error) {
	for ; len(tokens) > m.maxBatch; tokens = tokens[m.maxBatch:] {
		if _, err := m.prefill(tokens[:m.maxBatch]); err != nil {
			return 0, err
		}
	}
	if len(tokens) == 1 && m.decodeLists != nil && len(m.ops.Commands) == 0 {
		return m.decodeStep(tokens[0], params)
	}
	x, err := m.prefill(tokens)
	if err != nil {
		return 0, err
	}
	logits := m.decoder.Logits(m.decoder.FinalNorm(x, 0))
	if err := m.suppress(logits); err != nil {
		return 0, err
	}
	m.ops.Sample(m.buf.tokens.Row(0), logits, params.at(m.pos))
	if len(tokens) == 1 && (m.spec.Experts == 0 || m.routesOnDevice(1)) { // Otherwise the commands depend on the token.
		m.saveDecodeCommands()
	}
	if err := m.submit(); err != nil {
		return 0, err
	}
	return m.readSampled()
}

// suppress records a command that keeps the tokenizer's suppressed tokens from being sampled from a row of logits.
func (m *Model) suppress(logits tensor.Tensor) error {
	if m.Tokenizer == nil || len(m.Tokenizer.Suppressed) == 0 {
		return nil
	}
	if !m.buf.suppression.Exists() {
		bias := make([]float32, m.Vocab)
		for _, token := range m.Tokenizer.Suppressed {
			bias[token] = float32(math.Inf(-1))
		}
		alloc := &tensor.Allocator{Device: m.dev}
		row := alloc.New(1, m.Vocab)
		if alloc.Err != nil {
			return alloc.Err
		}
		if err := tensor.Write(m.dev, row, bias); err != nil {
			return err
		}
		m.buf.suppression = row
	}
	m.ops.Add(logits, m.buf.suppression)
	return nil
}

// prefill records a forward pass over at most maxBatch tokens and returns the hidden state of the last one. The
// commands stay unsubmitted, so that sampling can join the same list.
func (m *Model) prefill(tokens []int32) (x tensor.Tensor, err error) {
	if len(tokens) == 0 || m.pos+len(tokens) > m.maxTokens {
		return x, ErrFull
	}
	chunk := Chunk{Tokens: tokens, Position: m.pos}
	// These two stay out of the commands that decodeStep reuses.
	m.prepareStates(chunk)
	m.slideWindow(len(tokens))
	if err := m.submit(); err != nil {
		return x, err
	}
	if err := tensor.Write(m.dev, m.buf.tokens, tokens); err != nil {
		return x, err
	}
	m.selectAdapters(chunk)
	ids, router := m.buf.tokens.Slice(0, len(tokens)), &hostRouter{model: m, flush: m.submit}
	x = m.decoder.Forward(m.decoder.Embed(ids), decoder.Pass{
		Sequences: contiguous{chunked{m, []Chunk{chunk}}}, Tokens: ids, Outputs: 1, Router: router,
	})
	if router.err == nil {
		m.pos += len(tokens)
	}
	return x, router.err
}

// decodeStep generates one token. It reuses the previous token's command list with updated positions, because for a
// small model, building the list in Wasm takes longer than running it on the device.
func (m *Model) decodeStep(token int32, params SamplingParams) (int32, error) {
	if m.pos == m.maxTokens {
		return 0, ErrFull
	}
	if token != m.sampled {
		if err := tensor.Write(m.dev, m.buf.tokens, []int32{token}); err != nil {
			return 0, err
		}
	}
	m.slideWindow(1)
	if err := m.submit(); err != nil {
		return 0, err
	}
	at := tensor.Position{Token: m.pos, WindowRows: m.buf.windowRows, WindowRow: m.pos - m.slidBy}
	m.pos++
	for _, list := range m.decodeLists {
		tensor.Reposition(list, at, params.at(m.pos))
		if _, err := m.dev.Submit(list); err != nil {
			return 0, err
		}
	}
	return m.readSampled()
}

// saveDecodeCommands stores the recorded commands so that decodeStep can reuse them. It splits them into lists that
// fit the device's cost limits. The split assumes the last position of the context, where attention costs the most,
// so it is valid for every position.
func (m *Model) saveDecodeCommands() {
	cmds := slices.Clone(m.ops.Commands)
	last := tensor.Position{Token: m.maxTokens - 1, WindowRows: m.buf.windowRows, WindowRow: m.buf.windowRows - 1}
	tensor.Reposition(cmds, last, tensor.Sampling{})
	m.decodeLists = tensor.Split(cmds)
}

func (m *Model) submit() error {
	for _, list := range tensor.Split(m.ops.Take()) {
		if _, err := m.dev.Submit(list); err != nil {
			return err
		}
	}
	return nil
}

func (m *Model) readSampled() (int32, error) {
	var id [4]byte
	err := m.dev.Read(m.buf.tokens.Buffer, 0, id[:])
	m.sampled = int32(binary.LittleEndian.Uint32(id[:]))
	return m.sampled, err
}

// Logits returns the logits from which the last token was sampled.
func (m *Model) Logits() ([]float32, error) {
	return tensor.Read[float32](m.dev, m.decoder.Buffers.Logits.Row(0))
}

// Reset empties the KV cache to start a new sequence. The weights stay on the device.
func (m *Model) Reset() {
	m.pos, m.slidBy, m.decodeLists = 0, 0, nil
	m.ops.Take()
}
