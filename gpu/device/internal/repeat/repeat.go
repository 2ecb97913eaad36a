// Package repeat finds the runs of a command list that repeat an earlier run, so that the host handles each only once.
//
// A run is a series of commands with one kernel, such as one for each sequence of a batch. The layers of a model have
// the same runs, apart from their place in the KV cache. Nothing is remembered from one list to the next, so no result
// can outlive a buffer.
package repeat

import "idlemesh/gpu/kernel"

// minRun is the number of commands below which a search for an earlier run does not pay.
const minRun = 4

// Cut returns the first run of a list, with the commands before and after it. The run is empty if there is none.
func Cut(cmds []kernel.Command) (before, run, after []kernel.Command) {
	for start, end := 0, 0; start < len(cmds); start = end {
		for end < len(cmds) && cmds[end].Op == cmds[start].Op {
			end++
		}
		if end-start >= minRun && !cmds[start].Op.IsOwn() {
			return cmds[:start], cmds[start:end], cmds[end:]
		}
	}
	return cmds, nil, nil
}

// A Shift moves all operands in one buffer by the same distance, so it changes neither which operands overlap nor how
// they are aligned. The zero Shift moves nothing.
type Shift struct {
	Buffer kernel.Buffer
	Bytes  uint64 // a multiple of alignment; a move towards the start of the buffer wraps around
}

// alignment is the largest alignment in bytes on which the validity of a command or the choice of its kernel depends.
const alignment = 16

// A Memo holds a value for each of the latest runs of one list. The runs must not change while it is in use. The zero
// value is empty.
type Memo[T any] struct {
	runs   [8][]kernel.Command // This covers two kinds of layer, as in models that alternate sliding windows.
	values [8]T
	added  int
}

// Add records a value for a run, in place of the oldest.
func (m *Memo[T]) Add(run []kernel.Command, value T) {
	i := m.added % len(m.runs)
	m.runs[i], m.values[i], m.added = run, value, m.added+1
}

// Find returns the value of a recorded run that a shift makes equal to the given one in every field. It returns nil if
// there is no such run.
func (m *Memo[T]) Find(run []kernel.Command) (*T, Shift) {
	for i, earlier := range m.runs {
		if len(earlier) != len(run) || len(run) == 0 || earlier[0].Op != run[0].Op {
			continue
		}
		if s := guessShift(&earlier[0], &run[0]); s.movesAll(earlier, run) {
			return &m.values[i], s
		}
	}
	return nil, Shift{}
}

func operands(c *kernel.Command) [4]*kernel.Operand {
	return [4]*kernel.Operand{&c.Dst, &c.A, &c.B, &c.C}
}

// guessShift returns the only Shift that could turn one command into the other.
func guessShift(from, to *kernel.Command) Shift {
	moved := operands(to)
	for i, o := range operands(from) {
		if bytes := moved[i].Offset - o.Offset; bytes != 0 && bytes%alignment == 0 && o.Buffer != 0 {
			return Shift{o.Buffer, bytes}
		}
	}
	return Shift{}
}

func (s Shift) movesAll(from, to []kernel.Command) bool {
	for i := range from {
		a, b := &from[i], &to[i]
		if a.Op != b.Op || a.Flags != b.Flags || a.Stream != b.Stream ||
			!s.moves(&a.Dst, &b.Dst) || !s.moves(&a.A, &b.A) || !s.moves(&a.B, &b.B) || !s.moves(&a.C, &b.C) ||
			a.M != b.M || a.N != b.N || a.K != b.K || a.L != b.L || a.Params != b.Params {
			return false
		}
	}
	return true
}

func (s Shift) moves(from, to *kernel.Operand) bool {
	offset := from.Offset
	if from.Buffer == s.Buffer {
		offset += s.Bytes
	}
	return to.Buffer == from.Buffer && to.Type == from.Type && to.Offset == offset
}
