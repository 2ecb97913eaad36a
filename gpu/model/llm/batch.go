package llm

import (
	"cmp"
	"fmt"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/decoder"
	"idlemesh/gpu/model/internal/tensor"
)

// BatchLimits give the capacity of a Batch.
type BatchLimits struct {
	Texts   int // concurrent sequences
	Context int // tokens in one sequence
	Cache   int // tokens in the KV cache, over all sequences
}

// BatchOptions are the optional settings of a Batch.
type BatchOptions struct {
	KV KVType
	// Stage, if not nil, loads part or all of a model that is stored by layers.
	Stage *Stage
	// SlidingWindow lets the layers with a sliding window keep only that window, if that saves memory. The caller must
	// then assign the pages of Batch.Window too, as package batching does.
	SlidingWindow bool
}

// Pages returns the number of KV cache pages that hold the given number of tokens.
func Pages(tokens int) int { return (tokens + kernel.PageRows - 1) / kernel.PageRows }

// A Batch advances many sequences in one pass over the weights. It has a paged KV cache, whose pages the caller
// assigns. It is batch-invariant: the results for a sequence depend neither on the other sequences nor on how its
// tokens are divided into chunks.
//
// After a device error, all results are zero and Err holds the error.
type Batch struct {
	*Model
	// Room holds the batch's actual capacity limits.
	Room BatchLimits
	// Window is zero unless BatchOptions.SlidingWindow is set.
	Window WindowPool
	// Reference is the reference GPU by which work is metered.
	Reference kernel.Reference
	// Picos is the billable work so far, in picoseconds of the reference GPU.
	Picos uint64
	Err   error

	pages      []tensor.Pages // KV cache of each layer
	pageTables tensor.Tensor  // page numbers of the chunks in the current pass
	values     tensor.Tensor  // scratch space for two rows of logits
	indices    tensor.Tensor  // scratch space for one row of token IDs
	selected   []int          // see Select

	windowBuffer kernel.Buffer // holds the pages of Window
	windowTables tensor.Tensor // like pageTables, for those pages
}

// A Chunk is a run of consecutive tokens of one sequence.
type Chunk struct {
	Tokens   []int32
	Position int     // position of the first token
	Pages    []int32 // page table of the sequence, covering at least these tokens
	Last     bool    // true if the chunk ends with the sequence's latest token, so logits are needed
	// Drafts is the number of final tokens that only guess how the sequence goes on. Each gets a further row of logits.
	Drafts int
	// Image is nil for text. Lag is subtracted from Position for RoPE, because with M-RoPE an earlier image takes fewer
	// positions than it has tokens.
	Image   *ImageRows
	Lag     int
	State   StateSlots // unused unless Batch.States is positive
	Adapter int        // see Batch.AddAdapter
	// WindowPages is unused unless Batch.Window has pages. It is the page table of the sliding layers from
	// Window.FirstPage(Position) on, and must cover these tokens.
	WindowPages []int32
}

// Outputs returns the number of rows of logits that the chunk gets.
func (c Chunk) Outputs() int {
	if !c.Last {
		return 0
	}
	return 1 + c.Drafts
}

// OpenBatch loads a GGUF model for batched inference.
func OpenBatch(dev InputDevice, path string, open Opener, limits BatchLimits) (*Batch, error) {
	return BatchOptions{}.Open(dev, path, open, limits)
}

// Open is like OpenBatch with these options.
func (o BatchOptions) Open(dev InputDevice, path string, open Opener, limits BatchLimits) (*Batch, error) {
	if limits.Texts < 1 || limits.Context < 2 || limits.Cache < limits.Context {
		return nil, fmt.Errorf("model: invalid batch limits: %d sequences of %d tokens with a KV cache of %d tokens",
			limits.Texts, limits.Context, limits.Cache)
	}
	m, err := loadGGUF(dev, path, open, limits.Context, limits.Texts, o.Stage)
	if err != nil {
		return nil, err
	}
	limits.Context = m.maxTokens
	alloc := &tensor.Allocator{Device: dev}
	b := &Batch{Model: m, Room: limits}
	if o.SlidingWindow {
		b.Window = m.windowPool(limits)
	}
	if err := b.allocatePages(alloc, o.KV); err != nil {
		return nil, err
	}
	b.pageTables = alloc.New(limits.Texts*Pages(limits.Context), 1).As(kernel.I32)
	if b.windowBuffer != 0 {
		b.windowTables = alloc.New(b.pageTables.Rows, 1).As(kernel.I32)
	}
	b.values = alloc.New(2, m.Vocab)
	b.indices = alloc.New(m.Vocab, 1).As(kernel.I32)
	b.allocateStates(alloc, b.States(), len(b.pages))
	b.Err = alloc.Err
	return b, b.Err
}

func (b *Batch) keepError(err error) { b.Err = cmp.Or(b.Err, err) }

// Rows returns the maximum number of tokens in one call of Forward. It is at least the number of sequences.
func (b *Batch) Rows() int { return b.maxBatch }

// Outputs returns the maximum number of rows of logits from one call of Forward. It is at least the number of
// sequences.
func (b *Batch) Outputs() int { return b.decoder.Buffers.Logits.Rows }

// Forward appends the chunks to the KV cache, and computes the rows of logits that they ask for, in order.
//
// With 16-bit weights, prefill and decode use different summation orders, each the fastest for its batch size. For
// reproducible results, the caller must therefore pass the same prefill flag when it recomputes a token as it did the
// first time.
func (b *Batch) Forward(chunks []Chunk, prefill bool) {
	b.selected = nil
	b.prepareStates(chunks...)
	if shape, ok := b.decodeShape(chunks, prefill); ok {
		b.decodeBatch(chunks, shape)
		return
	}
	b.writeTokens(chunks)
	b.writePageTables(chunks)
	b.recordPass(chunks, prefill)
	b.flush()
}

// recordPass records the commands of Forward.
func (b *Batch) recordPass(chunks []Chunk, prefill bool) {
	x := b.embedChunks(chunks)
	b.recordLayers(x, chunks, prefill)
	end, outputs, pending := 0, 0, 0
	for i, c := range chunks {
		end, pending = end+len(c.Tokens), pending+c.Outputs()
		// In a decode step, the rows of all chunks are adjacent, and one command normalizes them.
		if adjacent := i+1 < len(chunks) && chunks[i+1].Outputs() == len(chunks[i+1].Tokens); pending > 0 && !adjacent {
			b.decoder.FinalNorm(x.Slice(end-pending, pending), outputs)
			outputs, pending = outputs+pending, 0
		}
	}
	b.recordLogits(outputs)
}

func (b *Batch) writeTokens(chunks []Chunk) {
	var tokens []int32
	for i := range chunks {
		tokens = append(tokens, chunks[i].Tokens...)
	}
	b.keepError(tensor.Write(b.dev, b.buf.tokens, tokens))
}

func (b *Batch) writePageTables(chunks []Chunk) {
	var pageTables []int32
	for i := range chunks {
		pageTables = append(pageTables, chunks[i].Pages...)
	}
	b.keepError(tensor.Write(b.dev, b.pageTables, pageTables))
	if b.windowTables.Exists() {
		b.writeWindowTables(chunks)
	}
}

func (b *Batch) embedChunks(chunks []Chunk) tensor.Tensor {
	rows := 0
	for _, c := range chunks {
		rows += len(c.Tokens)
	}
	return b.embedImages(b.decoder.Embed(b.buf.tokens.Slice(0, rows)), chunks)
}

// recordLogits computes the logits of the first rows of the normalized hidden states.
func (b *Batch) recordLogits(rows int) {
	if rows > 0 {
		b.decoder.SumOrder = kernel.Lanes
		b.decoder.Logits(b.decoder.Buffers.Normed.Slice(0, rows))
	}
}

// recordLayers records the layers that the Batch holds, which update the residual stream x in place.
func (b *Batch) recordLayers(x tensor.Tensor, chunks []Chunk, prefill bool) {
	b.decoder.SumOrder = kernel.Lanes
	if prefill {
		b.decoder.SumOrder = kernel.Chain
	}
	b.selectAdapters(chunks...)
	router := &hostRouter{model: b.Model, flush: func() error {
		b.flush()
		return b.Err
	}}
	pass := decoder.Pass{Sequences: paged{chunked{b.Model, chunks}, b}, Tokens: b.buf.tokens, Router: router}
	if slices.ContainsFunc(chunks, func(c Chunk) bool { return c.Last }) {
		pass.Outputs = x.Rows
	}
	b.decoder.Forward(x, pass)
	b.keepError(router.err)
}

// Select renumbers the rows of logits until the next forward pass: for the methods that take a row, row i then stands
// for row rows[i] of the pass.
func (b *Batch) Select(rows []int) { b.selected = rows }

func (b *Batch) outputRow(row int) int {
	if b.selected == nil {
		return row
	}
	return b.selected[row]
}

func (b *Batch) logitsRow(row int) tensor.Tensor {
	return b.decoder.Buffers.Logits.Row(b.outputRow(row))
}

// flush submits the recorded commands and adds their cost to Picos.
func (b *Batch) flush() {
	lists, _, picos := tensor.SplitMetered(b.ops.Take(), b.Reference)
	b.submitLists(lists, picos)
}

func (b *Batch) submitLists(lists [][]kernel.Command, picos uint64) {
	if b.Err != nil {
		return
	}
	b.Picos += picos
	for i := 0; i < len(lists) && b.Err == nil; i++ {
		_, b.Err = b.dev.Submit(lists[i])
	}
}

// read runs the pending commands and returns the elements of t.
func read[T int32 | float32](b *Batch, t tensor.Tensor) []T {
	b.flush()
	values, err := tensor.Read[T](b.dev, t)
	b.keepError(err)
	return values
}

// Hidden returns the final hidden state from which a row of logits was computed.
func (b *Batch) Hidden(row int) []float32 {
	return read[float32](b, b.decoder.Buffers.Normed.Row(b.outputRow(row)))
}

// Bias adds bias[i] to the logit of tokens[i] in a row. The tokens must be distinct. If tokens is nil, bias covers
// the whole vocabulary.
func (b *Batch) Bias(row int, tokens []int32, bias []float32) {
	logits := b.logitsRow(row)
	if tokens == nil {
		b.ops.Add(logits, b.values)
	} else {
		b.keepError(tensor.Write(b.dev, b.indices, tokens))
		b.ops.ScatterAdd(logits.Reshape(1), b.values.Reshape(1).Slice(0, len(tokens)), b.indices)
	}
	b.keepError(tensor.Write(b.dev, b.values, bias))
	b.flush()
}

// Choice is the name under which SampleRequest embeds SamplingParams.
type Choice = SamplingParams

// A SampleRequest asks for one token from a row of logits. Its random number depends only on Seed and Position.
type SampleRequest struct {
	Choice
	Row, Position, TopK int
}

// Sample returns one token for each request.
func (b *Batch) Sample(requests ...SampleRequest) []int32 {
	for i, r := range requests {
		s := r.at(r.Position)
		s.TopK = min(max(r.TopK, 0), b.Vocab)
		b.keepError(b.suppress(b.logitsRow(r.Row)))
		b.ops.Sample(b.buf.tokens.Row(i), b.logitsRow(r.Row), s)
	}
	return read[int32](b, b.buf.tokens.Slice(0, len(requests)))
}

// Logprobs returns the given token followed by the k most likely tokens of a row, with the log probability of each.
func (b *Batch) Logprobs(row int, token int32, k int) (tokens []int32, logprobs []float32) {
	all := b.values.Row(0)
	b.ops.LogSoftmax(all, b.logitsRow(row))
	tokens, logprobs = []int32{token}, read[float32](b, all.Reshape(1).Row(int(token)))
	if k = min(k, b.Vocab); k <= 0 {
		return tokens, logprobs
	}
	top := tensor.Tensor{Operand: b.values.Row(1).Operand, Rows: 1, Cols: k}
	b.ops.TopK(top, b.indices, all)
	return append(tokens, read[int32](b, b.indices.Slice(0, k))...), append(logprobs, read[float32](b, top)...)
}
