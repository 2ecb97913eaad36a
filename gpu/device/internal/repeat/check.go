package repeat

import "idlemesh/gpu/kernel"

// CheckList returns exactly what k.List returns. It is faster for a list with repeated runs, because a run that equals
// a valid one after a Shift has the same cost, and is valid if it stays within the shifted buffer.
func CheckList(k *kernel.Checker, cmds []kernel.Command, ref kernel.Reference) (kernel.Cost, uint64, error) {
	c := listChecker{Checker: k, ref: ref}
	if len(cmds) > 0 && len(cmds) <= kernel.MaxCommands && c.accepts(cmds) {
		return c.total.cost, c.total.picos, nil
	}
	return k.List(cmds, ref) // The text of an error is part of the guest ABI, so it has only one source.
}

// A charge is the cost of some commands, and their time on the reference GPU.
type charge struct {
	cost  kernel.Cost
	picos uint64
}

// A validRun is a run that has passed Checker.List.
type validRun struct {
	charge
	cmds []kernel.Command
	// The run's operands in this buffer have so many bytes behind them. Both are zero until a Shift needs them.
	buffer kernel.Buffer
	slack  uint64
}

// A listChecker validates one list.
type listChecker struct {
	*kernel.Checker
	ref   kernel.Reference
	total charge
	valid Memo[validRun]
}

func (c *listChecker) accepts(cmds []kernel.Command) bool {
	for len(cmds) > 0 {
		before, run, after := Cut(cmds)
		if _, ok := c.checkEach(before); !ok || !c.acceptsRun(run) {
			return false
		}
		cmds = after
	}
	return true
}

func (c *listChecker) acceptsRun(run []kernel.Command) bool {
	if earlier, shift := c.valid.Find(run); earlier != nil && c.staysInBounds(earlier, shift) {
		return c.add(earlier.charge)
	}
	sum, ok := c.checkEach(run)
	if ok {
		c.valid.Add(run, validRun{charge: sum, cmds: run})
	}
	return ok
}

// checkEach validates commands one by one, and adds their charge to the total.
func (c *listChecker) checkEach(cmds []kernel.Command) (sum charge, ok bool) {
	if len(cmds) == 0 {
		return sum, true
	}
	cost, picos, err := c.List(cmds, c.ref)
	sum = charge{cost, picos}
	return sum, err == nil && c.add(sum)
}

// add reports false if the total may exceed the limits of a list, or overflows.
func (c *listChecker) add(more charge) bool {
	t := &c.total
	t.cost, t.picos = t.cost.Add(more.cost), t.picos+more.picos
	return t.cost.FLOP <= kernel.MaxFLOP && t.cost.Bytes <= kernel.MaxBytes && t.picos >= more.picos
}

// staysInBounds reports whether a shift moves a run towards the end of the buffer, and not beyond it.
func (c *listChecker) staysInBounds(r *validRun, s Shift) bool {
	if s.Bytes != 0 && r.buffer != s.Buffer {
		var end uint64
		for i := range r.cmds {
			for _, span := range c.Spans(&r.cmds[i]) {
				if span.Buffer == s.Buffer {
					end = max(end, span.End)
				}
			}
		}
		r.buffer, r.slack = s.Buffer, c.Size(s.Buffer)-end
	}
	return s.Bytes <= r.slack
}
