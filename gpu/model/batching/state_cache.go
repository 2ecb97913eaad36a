package batching

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/llm"
)

// A recurrent state cannot be cut back to an earlier token, and is too large to keep for every page. The prefix cache
// of a model with linear attention therefore has a checkpoint of the state only where another prompt is likely to
// continue: near the end of a prompt, for the next turn of its conversation, and where a prompt leaves the cached
// pages, as it does after a common system message.
//
// A sequence refers to one slot whenever it has computed a token. A checkpoint is never written, so a sequence that
// continues from one moves to a new slot.

// replyHeader is the number of tokens at the end of a prompt that the next turn may lack. Chat templates begin a reply
// with markers for its reasoning, and leave them out of the history.
const replyHeader = 8

func (c *pagedKVCache) isRecurrent() bool { return len(c.states.blocks) > 0 }

// restoreCheckpoint moves seq to the state of the last checkpoint within the given number of cached pages, if that is
// ahead of it. It returns the number of pages that the state covers.
func (c *pagedKVCache) restoreCheckpoint(seq *sequence, pages int) int {
	seq.branch = pages * kernel.PageRows
	for ; pages*kernel.PageRows > seq.computed; pages-- {
		if n, ok := c.states.byPrefix[seq.prefixes[pages-1]]; ok {
			c.states.ref(n)
			c.releaseState(seq)
			seq.state = n
			break
		}
	}
	return pages
}

// advanceState assigns the slots for the next chunk of seq, which has at most n tokens. It returns their number, which
// is smaller if the chunk must end at a checkpoint.
func (c *pagedKVCache) advanceState(seq *sequence, n int) (int, llm.StateSlots) {
	if !c.isRecurrent() {
		return n, llm.StateSlots{}
	}
	slots := llm.StateSlots{From: seq.state, To: seq.state}
	if seq.computed == 0 || c.states.isPublished(seq.state) {
		slots.To = c.states.allocate()
		c.releaseState(seq)
		seq.state = slots.To
	}
	nearEnd := min((seq.promptLen-replyHeader)/kernel.PageRows, len(seq.prefixes)) * kernel.PageRows
	for _, checkpoint := range [...]int{min(seq.branch, nearEnd), nearEnd} {
		if seq.computed < checkpoint && checkpoint <= seq.computed+n {
			c.states.publish(seq.state, seq.prefixes[checkpoint/kernel.PageRows-1])
			return checkpoint - seq.computed, slots
		}
	}
	return n, slots
}

func (c *pagedKVCache) releaseState(seq *sequence) {
	if c.isRecurrent() && seq.computed > 0 {
		c.states.unref(seq.state)
	}
}
