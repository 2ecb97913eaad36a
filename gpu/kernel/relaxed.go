package kernel

import (
	"errors"
	"slices"
)

// Math says how much exactness a program gives up for speed on GPUs. It implements flag.Value.
type Math uint8

// These are the settings of Math.
const (
	ExactMath Math = iota // every device computes the same bits
	FastMath              // Gemm becomes GemmFast
	HalfMath              // Gemm becomes GemmF16, and attention becomes AttentionF16
)

// MathUsage is the help text for a flag of type Math.
const MathUsage = "arithmetic on a GPU: exact (the default), fast (any order of summation) or f16 (fp16 tensor cores)"

var mathNames = [...]string{"exact", "fast", "f16"}

// String returns the setting's name.
func (m Math) String() string { return mathNames[min(m, HalfMath)] }

// Set parses the name of a setting.
func (m *Math) Set(name string) error {
	i := slices.Index(mathNames[:], name)
	if i < 0 {
		return errors.New("use exact, fast or f16")
	}
	*m = Math(i)
	return nil
}

// Relax returns cmds with the kernels that m selects. It does not modify cmds. The Gemm before a WinogradOutput is
// never rounded to binary16, because that transform magnifies errors.
func (m Math) Relax(cmds []Command) []Command {
	if m == ExactMath {
		return cmds
	}
	cmds = slices.Clone(cmds)
	for i := range cmds {
		switch c := &cmds[i]; {
		case c.Op == Gemm && (m == FastMath || i+1 < len(cmds) && cmds[i+1].Op == WinogradOutput):
			c.Op = GemmFast
		case c.Op == Gemm:
			c.Op = GemmF16
		case m == HalfMath && (c.Op == Attention || c.Op == AttentionPaged):
			c.Op = AttentionF16
		}
	}
	return cmds
}

// ExactOp returns the exact kernel that c's kernel approximates, or c.Op if c is not one of the relaxed kernels
// GemmFast, GemmF16 and AttentionF16. A backend can always run the exact kernel in place of the relaxed one.
func (c *Command) ExactOp() Op {
	switch {
	case c.Op == GemmFast, c.Op == GemmF16:
		return Gemm
	case c.Op == AttentionF16 && c.Params[AttentionPages] != 0:
		return AttentionPaged
	case c.Op == AttentionF16:
		return Attention
	}
	return c.Op
}

// Relaxed reports whether c's kernel gives up exactness for speed.
func (c *Command) Relaxed() bool { return c.ExactOp() != c.Op }

func anyAttention(c *Command, f *footprint) string {
	if c.ExactOp() == AttentionPaged {
		return attentionPaged(c, f)
	}
	return attention(c, f)
}
