package kernel

// BaseOp returns the kernel whose implementation can run c. It equals ExactOp, except for AttentionSinks: a backend
// runs such a command with the attention kernel for its KV cache, which recognises sinks by Params[6].
func (c *Command) BaseOp() Op {
	switch {
	case c.Op != AttentionSinks:
		return c.ExactOp()
	case c.B.Type != F32:
		return AttentionPacked
	case c.Params[AttentionPages] != 0:
		return AttentionPaged
	}
	return Attention
}

func attentionSinks(c *Command, f *footprint) string {
	shape := attention
	switch c.BaseOp() {
	case AttentionPaged:
		shape = attentionPaged
	case AttentionPacked:
		shape = attentionPacked
	}
	if why := shape(c, f); why != "" {
		return why
	}
	if u(c.Params[AttentionSinkIndex]) < f.ops[1].words {
		return "the sinks at Params[6] do not lie behind the queries"
	}
	f.moved = f.cost().Bytes
	f.ops[1].words = u(c.Params[AttentionSinkIndex]) + u(c.N)
	return ""
}
