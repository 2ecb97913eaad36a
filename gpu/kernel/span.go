package kernel

// A Span is the range of bytes that an operand covers. It is zero for an operand that a command does not use.
type Span struct {
	Buffer     Buffer
	Written    bool
	Start, End uint64
}

// Spans returns the spans of the operands Dst, A, B and C of a command that has passed Check. It does not allocate.
func (k *Checker) Spans(c *Command) (spans [4]Span) {
	f := &k.footprint
	f.ops = [4]extent{}
	Find(c.Op).shape(c, f)
	for i, o := range c.operands() {
		if e := &f.ops[i]; e.words != 0 {
			spans[i] = Span{o.Buffer, e.writes, o.Offset, o.Offset + 4*e.words}
		}
	}
	return spans
}

// Cost returns the cost of a command without looking at its buffers. It is zero if the sizes are invalid. Cost does not
// allocate for a valid command.
func (k *Checker) Cost(c *Command) Cost {
	spec, f := Find(c.Op), &k.footprint
	f.ops, f.flop, f.moved = [4]extent{}, 0, 0
	if spec == nil || spec.checkFields(c) != nil || spec.shape(c, f) != "" {
		return Cost{}
	}
	return f.cost()
}
