package kernel

// These constants limit the recurrent kernels.
const (
	MaxConvTaps    = 8
	MaxDeltaHead   = 128  // elements, so that a GPU keeps a column of the state in registers
	MaxDeltaTokens = 4096 // tokens in one command, which depend on each other and so cannot be spread over threads
)

// DeltaEpsilon is added to the squared lengths by which DeltaRule normalizes queries and keys.
const DeltaEpsilon = 1e-6

func causalConv(c *Command, f *footprint) string {
	if c.K < 2 || c.K > MaxConvTaps {
		return "K is not between 2 and 8"
	}
	n, taps := prod(u(c.M), u(c.N)), u(c.K)
	f.ops = [4]extent{writes(n), reads(n), reads(taps * u(c.N)), writes((taps - 1) * u(c.N))}
	f.flop = prod(n, 2*taps+ExpFLOP)
	return ""
}

func deltaRule(c *Command, f *footprint) string {
	m, heads, dim := u(c.M), u(c.N), u(c.K)
	switch {
	case dim%16 != 0 || dim > MaxDeltaHead:
		return "K is not a multiple of 16 up to 128"
	case m > MaxDeltaTokens:
		return "M is above 4096"
	case c.N%c.L != 0:
		return "the number of value heads N is not a multiple of the key heads L"
	}
	out, in, state := m*heads*dim, m*(2*u(c.L)+heads)*dim, heads*dim*dim
	f.ops = [4]extent{writes(out), reads(in), reads(u(c.Params[DeltaRuleBetaIndex]) + m*heads), writes(state)}
	f.flop, f.moved = prod(7, m, state), 4*(out+in+2*m*heads+2*state)
	return ""
}
