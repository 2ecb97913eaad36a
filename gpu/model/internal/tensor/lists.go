package tensor

import (
	"slices"

	"idlemesh/gpu/kernel"
)

// Split divides commands into few lists that stay within the limits of one Submit call. A matmul or an attention
// that exceeds them by itself becomes several commands.
func Split(cmds []kernel.Command) [][]kernel.Command {
	lists, _ := SplitWithCost(cmds)
	return lists
}

// SplitWithCost is like Split, and also returns the cost of all commands.
func SplitWithCost(cmds []kernel.Command) (lists [][]kernel.Command, total kernel.Cost) {
	lists, total, _ = SplitMetered(cmds, kernel.Reference{})
	return lists, total
}

// SplitMetered is like SplitWithCost, and also returns the time in picoseconds that the reference GPU would need.
func SplitMetered(
	cmds []kernel.Command, ref kernel.Reference,
) (lists [][]kernel.Command, total kernel.Cost, picos uint64) {
	s := splitter{ref: ref}
	for i := range cmds {
		s.add(cmds[i:])
	}
	s.endList()
	return s.lists, s.total, s.picos
}

// A splitter collects commands in lists. A list is a part of the caller's slice unless it has a divided command.
type splitter struct {
	ref     kernel.Reference
	checker kernel.Checker
	lists   [][]kernel.Command
	total   kernel.Cost
	picos   uint64

	list     []kernel.Command // the list that is being filled
	listCost kernel.Cost
	next     []kernel.Command // what follows list in the slice that it is a part of, or nil once list is a copy
}

// add appends the first command of rest to the lists.
func (s *splitter) add(rest []kernel.Command) {
	c := &rest[0]
	cost := s.checker.Cost(c)
	counted := cost.InList(c.Op)
	if exceedsLimits(counted) || c.Op == kernel.GemmRotated && c.K > kernel.FastRotatedDepth {
		// The device reports the error of a command that cannot be divided.
		if parts := divide(*c, kernel.MaxFLOP); len(parts) > 1 {
			for i := range parts {
				s.add(parts[i:])
			}
			return
		}
	}
	if exceedsLimits(s.listCost.Add(s.withFused(counted, rest))) || len(s.list) == kernel.MaxCommands {
		s.endList()
	}
	s.listCost = s.listCost.Add(counted)
	s.total = s.total.Add(cost)
	s.picos += s.ref.For(c).Picoseconds(cost)
	switch n := len(s.list); {
	case n == 0:
		s.list, s.next = rest[:1], rest[1:]
	case len(s.next) > 0 && &s.next[0] == c:
		s.list, s.next = s.list[:n+1], rest[1:]
	case s.next != nil:
		s.list, s.next = append(slices.Clip(s.list), *c), nil
	default:
		s.list = append(s.list, *c)
	}
}

// withFused returns the cost of the first command, plus that of a following int8 matmul that adds to its result, if
// both fit in one list. That keeps the two in the same list, where a GPU can fuse them.
func (s *splitter) withFused(cost kernel.Cost, cmds []kernel.Command) kernel.Cost {
	if len(cmds) < 2 || cmds[0].Op != kernel.Gemm || cmds[1].Op != kernel.GemmRotated || cmds[0].Dst != cmds[1].Dst {
		return cost
	}
	if both := cost.Add(s.checker.Cost(&cmds[1]).InList(kernel.GemmRotated)); !exceedsLimits(both) {
		return both
	}
	return cost
}

func (s *splitter) endList() {
	if len(s.list) > 0 {
		s.lists = append(s.lists, s.list)
	}
	s.list, s.listCost = nil, kernel.Cost{}
}

func exceedsLimits(c kernel.Cost) bool { return c.FLOP > kernel.MaxFLOP || c.Bytes > kernel.MaxBytes }
