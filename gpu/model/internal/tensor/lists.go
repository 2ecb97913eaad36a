package tensor

import (
	"math"

	"idlemesh/gpu/kernel"
)

// Split divides commands into the fewest lists that stay within the limits of one Submit call.
func Split(cmds []kernel.Command) [][]kernel.Command {
	lists, _ := SplitWithCost(cmds)
	return lists
}

// SplitWithCost is like Split, and also returns the cost of all commands.
func SplitWithCost(cmds []kernel.Command) (lists [][]kernel.Command, total kernel.Cost) {
	var sum kernel.Cost
	start := 0
	for i := range cmds {
		// Only the cost is needed here. Ignore validation errors, because the device reports them when the list is
		// submitted.
		cost, _ := kernel.Check(&cmds[i], func(kernel.Buffer) uint64 { return math.MaxInt64 })
		sum, total = sum.Add(cost), total.Add(cost)
		if i > start && (sum.FLOP > kernel.MaxFLOP || sum.Bytes > kernel.MaxBytes || i-start == kernel.MaxCommands) {
			lists, start, sum = append(lists, cmds[start:i]), i, cost
		}
	}
	if start < len(cmds) {
		lists = append(lists, cmds[start:])
	}
	return lists, total
}

// Reposition lets the commands recorded for one token be reused for another. It updates their token position and
// sampling parameters.
func Reposition(cmds []kernel.Command, pos int, s Sampling) {
	for i := range cmds {
		switch c := &cmds[i]; c.Op {
		case kernel.RoPE, kernel.KVAppend:
			c.Params[0] = uint32(pos)
		case kernel.Attention:
			c.Params[0], c.Params[1] = uint32(pos), uint32(pos+1)
		case kernel.Sample:
			c.Params = s.params()
		}
	}
}
