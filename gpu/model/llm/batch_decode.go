package llm

import (
	"math/bits"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/tensor"
)

// A stepShape holds everything that the commands of a decode step depend on, other than each sequence's tensor.Slot.
type stepShape struct {
	adapters  string // a byte for each sequence
	prefill   bool
	maxLength int // upper bound on the length of the sequences
	ref       kernel.Reference
}

// A cachedStep is the latest decode step of a Batch.
type cachedStep struct {
	shape stepShape
	*tensor.DecodeStep
}

// minStepLength is the shortest sequence length for which a step is recorded. Longer lengths are rounded up to a power
// of two, so a step is rarely recorded again.
const minStepLength = 256

// decodeShape returns the shape of a pass, if that is a decode step: each chunk has one token and needs its logits, and
// no command depends on the tokens.
func (b *Batch) decodeShape(chunks []Chunk, prefill bool) (s stepShape, ok bool) {
	last, adapters := minStepLength-1, make([]byte, len(chunks))
	for i := range chunks {
		c := &chunks[i]
		if len(c.Tokens) != 1 || c.Outputs() != 1 || c.Image != nil {
			return s, false
		}
		last, adapters[i] = max(last, c.Position), byte(c.Adapter)
	}
	s = stepShape{string(adapters), prefill, min(1<<bits.Len(uint(last)), b.Room.Context), b.Reference}
	return s, len(chunks) > 0 && (b.spec.Experts == 0 || b.routesOnDevice(len(chunks)))
}

// decodeBatch is Forward for a decode step. It reuses the commands of the previous step if that had the same shape.
func (b *Batch) decodeBatch(chunks []Chunk, shape stepShape) {
	b.flush()
	if b.batchStep.shape != shape {
		b.batchStep = cachedStep{shape, b.recordStep(shape)}
	}
	b.writeTokens(chunks)
	b.writePageTables(chunks)
	b.submitLists(b.batchStep.Lists, b.batchStep.Move(b.slots(chunks)))
}

func (b *Batch) slots(chunks []Chunk) []tensor.Slot {
	slots, tableStart := make([]tensor.Slot, len(chunks)), 0
	for i := range chunks {
		c := &chunks[i]
		page := uint64(c.Pages[c.Position/kernel.PageRows])
		slots[i] = tensor.Slot{Position: c.Position, Lag: c.Lag, Page: page, PageTable: 4 * uint64(tableStart)}
		if b.Window.Pages > 0 {
			slots[i].WindowPage = uint64(b.pageOf(c, c.Position, true))
		}
		slots[i].State = b.buf.states.Row(int(c.State.To)).Offset
		tableStart += len(c.Pages)
	}
	return slots
}

func (b *Batch) recordStep(shape stepShape) *tensor.DecodeStep {
	chunks := make([]Chunk, len(shape.adapters))
	token, pages := make([]int32, 1), make([]int32, Pages(shape.maxLength))
	for i := range chunks {
		chunks[i] = Chunk{
			Tokens: token, Position: shape.maxLength - 1, Pages: pages, WindowPages: pages, Last: true,
			Adapter: int(shape.adapters[i]),
		}
	}
	b.recordPass(chunks, shape.prefill)
	return tensor.NewDecodeStep(b.ops.Take(), b.slots(chunks), b.windowBuffer, shape.ref)
}
