package tensor

import (
	"slices"

	"idlemesh/gpu/kernel"
)

// Split divides commands into the fewest lists that stay within the limits of one Submit call. A matmul or a causal
// attention that exceeds them by itself becomes several commands with fewer rows, which give the same bits.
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
func SplitMetered(cmds []kernel.Command, ref kernel.Reference) (lists [][]kernel.Command, total kernel.Cost, picos uint64) {
	var checker kernel.Checker
	var sum kernel.Cost
	start := 0
	for i := 0; i < len(cmds); i++ {
		cost := checker.Cost(&cmds[i])
		for exceedsLimits(cost) {
			first, second, ok := halve(cmds[i])
			if !ok { // The device reports the error when the list is submitted.
				break
			}
			cmds, start, i = slices.Concat(cmds[start:i], []kernel.Command{first, second}, cmds[i+1:]), 0, i-start
			cost = checker.Cost(&first)
		}
		sum, total, picos = sum.Add(cost), total.Add(cost), picos+ref.For(&cmds[i]).Picoseconds(cost)
		if i > start && (exceedsLimits(sum) || i-start == kernel.MaxCommands) {
			lists, start, sum = append(lists, cmds[start:i]), i, cost
		}
	}
	if start < len(cmds) {
		lists = append(lists, cmds[start:])
	}
	return lists, total, picos
}

func exceedsLimits(c kernel.Cost) bool { return c.FLOP > kernel.MaxFLOP || c.Bytes > kernel.MaxBytes }

// halve divides the rows of a command between two, if its kernel computes them independently.
func halve(c kernel.Command) (first, second kernel.Command, ok bool) {
	if c.M < 2 {
		return c, c, false
	}
	if c.Op == kernel.GemmGGUF && c.InLanes() { // The default order of summation depends on the number of rows.
		c.Flags |= kernel.Lanes
	} else if c.Op == kernel.GemmGGUF {
		c.Flags |= kernel.Chain
	}
	first, second = c, c
	first.M, second.M = c.M/2, c.M-c.M/2
	rows, dstRow, aRow := uint64(first.M), 4*uint64(c.N), 4*uint64(c.K)
	switch c.Op {
	case kernel.Gemm:
		ok = c.L <= 1 && c.Flags&kernel.TransA == 0 && c.A.Type == kernel.F32 && c.Params[0]|c.Params[2] == 0
	case kernel.GemmGGUF:
		ok = true
	case kernel.GemmQ8:
		ok, aRow = true, 4*uint64(c.K/kernel.Block)*uint64(kernel.Q8.BlockWords())
	case kernel.GemmGrouped:
		ok, second.C.Offset = true, c.C.Offset+4*rows
	case kernel.AttentionSinks:
		second.Params[6] -= first.M * c.N * c.K
		fallthrough
	case kernel.Attention, kernel.AttentionPaged, kernel.AttentionPacked:
		ok, dstRow, aRow = c.Flags&kernel.Causal != 0, dstRow*uint64(c.K), dstRow*uint64(c.K)
		first.Params[1], second.Params[0] = c.Params[0]+first.M, c.Params[0]+first.M
	}
	second.Dst.Offset, second.A.Offset = c.Dst.Offset+rows*dstRow, c.A.Offset+rows*aRow
	return first, second, ok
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
			c.Params[0] = uint32(p.Token)
		case kernel.KVAppend:
			c.Params[0] = p.row(c.K == uint32(p.WindowRows))
		case kernel.Attention, kernel.AttentionSinks:
			row := p.row(c.Params[3] != 0)
			c.Params[0], c.Params[1] = row, row+1
		case kernel.Sample:
			c.Params = s.params()
		}
	}
}
