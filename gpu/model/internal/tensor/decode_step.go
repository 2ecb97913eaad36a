package tensor

import (
	"slices"

	"idlemesh/gpu/kernel"
)

// A Slot locates the new token of one sequence in a paged KV cache.
type Slot struct {
	Position   int
	Lag        int    // RoPE uses Position minus Lag
	Page       uint64 // number of the token's page within a layer
	WindowPage uint64 // the same for a layer whose pages are in the window buffer
	PageTable  uint64 // offset in bytes of the sequence's page table from the first page table
	State      uint64 // offset in bytes of the sequence's recurrent state from the first one
}

// A DecodeStep holds the commands that advance several sequences by one token each, for reuse in later steps. Recording
// and metering them in Wasm costs several times as much as updating them.
type DecodeStep struct {
	// Lists holds the commands, divided as by Split. The division does not change, so a GPU can replay its graphs.
	Lists [][]kernel.Command

	sequences  []sequenceCommands
	window     kernel.Buffer // holds the pages of the sliding layers, or is zero if those are numbered like the others
	ref        kernel.Reference
	fixedPicos uint64                    // time of the commands whose cost does not depend on a position
	attention  map[kernel.Command]uint64 // number of layers with each kind of attention
	checker    kernel.Checker
}

// sequenceCommands points to the commands in DecodeStep.Lists that depend on the slot of one sequence.
type sequenceCommands struct {
	slot                               Slot
	rope, stores, attention, recurrent []*kernel.Command
}

// NewDecodeStep copies the commands of a step. Each RoPE, KV store, attention and update of a recurrent state must
// consist of one command for each of the slots, in order. All slots must have the last position to which the step will
// be moved, because attention costs the most there. KV stores into the window buffer follow Slot.WindowPage.
func NewDecodeStep(cmds []kernel.Command, slots []Slot, window kernel.Buffer, ref kernel.Reference) *DecodeStep {
	s := &DecodeStep{
		sequences: make([]sequenceCommands, len(slots)), window: window, ref: ref,
		attention: map[kernel.Command]uint64{},
	}
	s.Lists, _, s.fixedPicos = SplitMetered(slices.Clone(cmds), ref)
	row := 0
	for _, list := range s.Lists {
		for i := range list {
			if s.sequences[row].add(&list[i]) {
				s.sequences[row].slot, row = slots[row], (row+1)%len(slots)
			}
		}
	}
	for _, layer := range s.sequences[0].attention {
		c := *layer
		c.B.Offset = 0 // Only the pages differ between layers that are alike.
		s.attention[c]++
		s.fixedPicos -= uint64(len(slots)) * ref.Picoseconds(s.checker.Cost(&c))
	}
	return s
}

// add reports false for a command that covers all sequences.
func (s *sequenceCommands) add(c *kernel.Command) bool {
	switch c.Op {
	case kernel.RoPE:
		s.rope = append(s.rope, c)
	case kernel.KVAppend, kernel.KVPack:
		s.stores = append(s.stores, c)
	case kernel.CausalConv, kernel.DeltaRule:
		s.recurrent = append(s.recurrent, c)
	case kernel.AttentionPaged, kernel.AttentionPacked, kernel.AttentionSinks:
		s.attention = append(s.attention, c)
	default:
		return false
	}
	return true
}

// Move updates the commands for a slot of each sequence. It returns the time in picoseconds that the reference GPU
// would need for them.
func (s *DecodeStep) Move(slots []Slot) (picos uint64) {
	for i, slot := range slots {
		s.sequences[i].move(slot, s.window)
	}
	picos = s.fixedPicos
	for c, layers := range s.attention {
		for _, slot := range slots {
			attendFrom(&c, uint32(slot.Position))
			picos += layers * s.ref.Picoseconds(s.checker.Cost(&c))
		}
	}
	return picos
}

// move rewrites the recorded commands of one sequence in place, so that they decode the token at another slot. Commands
// that store into the buffer window, the KV cache of sliding-window layers, follow Slot.WindowPage instead of
// Slot.Page.
func (s *sequenceCommands) move(to Slot, window kernel.Buffer) {
	position, pageTable := uint32(to.Position), to.PageTable-s.slot.PageTable
	for _, c := range s.rope {
		c.Params[kernel.RoPEPosition] = position - uint32(to.Lag)
	}
	for _, c := range s.stores {
		c.Params[kernel.KVRow] = position % kernel.PageRows
		pages := to.Page - s.slot.Page
		if c.Dst.Buffer == window {
			pages = to.WindowPage - s.slot.WindowPage
		}
		if pages != 0 {
			movePage(c, pages)
		}
	}
	for _, c := range s.attention {
		attendFrom(c, position)
		c.C.Offset += pageTable
	}
	for _, c := range s.recurrent {
		c.C.Offset += to.State - s.slot.State
	}
	s.slot = to
}

// movePage moves a KV store by a number of pages, whose size depends on the layer.
func movePage(c *kernel.Command, by uint64) {
	if c.Op == kernel.KVPack {
		c.Dst.Offset += by * uint64(Pages{Operand: c.Dst, KVHeads: int(c.L), HeadDim: int(c.K)}.PageSize())
		return
	}
	by *= uint64(Pages{KVHeads: 1, HeadDim: int(c.N)}.PageSize())
	c.Dst.Offset, c.C.Offset = c.Dst.Offset+by, c.C.Offset+by
}

// A Position locates a token in a contiguous KV cache.
type Position struct {
	Token int
	// If WindowRows is not zero, the caches of sliding layers have only that many rows, and the token is in WindowRow.
	WindowRows, WindowRow int
}

// row returns the token's row in the cache of a sliding layer, or in that of another.
func (p Position) row(sliding bool) uint32 {
	if sliding && p.WindowRows > 0 {
		return uint32(p.WindowRow)
	}
	return uint32(p.Token)
}

// Reposition lets the commands recorded for one token be reused for another. It updates their token position and
// sampling parameters.
func Reposition(cmds []kernel.Command, p Position, s Sampling) {
	for i := range cmds {
		switch c := &cmds[i]; c.Op {
		case kernel.RoPE:
			c.Params[kernel.RoPEPosition] = uint32(p.Token)
		case kernel.KVAppend:
			c.Params[kernel.KVRow] = p.row(c.K == uint32(p.WindowRows))
		case kernel.Attention, kernel.AttentionSinks:
			attendFrom(c, p.row(c.Params[kernel.AttentionWindow] != 0))
		case kernel.Sample:
			c.Params = s.params()
		}
	}
}

// attendFrom moves the attention command of one token to a row of the KV cache.
func attendFrom(c *kernel.Command, row uint32) {
	c.Params[kernel.AttentionPosition] = row
	c.Params[kernel.AttentionRows] = row + 1
}
