package kernel

import (
	"errors"
	"slices"
)

// Math says whether a program rounds the operands of large matmuls to 16 bits, which lets a GPU use its tensor cores.
// Every setting gives the same bits on every device. It implements flag.Value.
type Math uint8

// These are the settings of Math.
const (
	ExactMath Math = iota // matmuls compute in float32
	FastMath              // the same as HalfMath
	HalfMath              // large matmuls use GemmHalf
)

// MathUsage is the help text for a flag of type Math.
const MathUsage = "arithmetic of large matmuls: exact (float32, the default), or f16 or fast (16 bits, on tensor cores)"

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

// Relax returns cmds with the kernels that m selects. It does not modify cmds.
func (m Math) Relax(cmds []Command) []Command {
	if m == ExactMath {
		return cmds
	}
	cmds = slices.Clone(cmds)
	for i := range cmds {
		if half, ok := cmds[i].inHalf(); ok {
			cmds[i] = half
		}
	}
	return cmds
}

// inHalf returns a matmul as a GemmHalf. It reports false unless that is one large product without a factor or an
// activation. A forward product with quantized weights is left alone, because it uses the tensor cores already.
func (c *Command) inHalf() (Command, bool) {
	half := Command{Op: GemmHalf, M: c.M, N: c.N, K: c.K, Dst: c.Dst, A: c.A, B: c.B, C: c.C}
	const one = 0x3f800000
	var beta uint32
	switch alpha := c.Params[GemmAlpha]; {
	case c.Op == Gemm && c.L <= 1 && c.A.Type == F32 && c.B.Type == F32 && (alpha == 0 || alpha == one):
		half.Flags, beta = c.Flags&(TransA|TransB), c.Params[GemmBeta]
		copy(half.Params[:GemmLeadDst+1], c.Params[:])
	case c.Op == GemmGGUF && c.B.Type.Format().Group == 0:
		half.Flags, beta = TransB, c.Params[QuantizedGemmBeta]
	case c.Op == GemmGGUFBack:
		half.Params[GemmLeadA] = c.Params[GemmLeadA]
		if c.Flags&Accumulate != 0 {
			beta = one
		}
	default:
		return half, false
	}
	if beta == one {
		half.Flags |= AddTo
	}
	isPlain := c.Flags&activation == 0 && (beta == 0 || beta == one)
	return half, isPlain && IsLargeProduct(int(c.M), int(c.N), int(c.K)) && c.K <= MaxRotatedDepth/2
}

// ExactOp returns the exact kernel that c's kernel approximates, or c.Op if c is not one of the relaxed kernels
// GemmFast, GemmF16 and AttentionF16. Every backend runs the exact kernel in their place.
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

// Relaxed reports whether c's kernel may give other bits on a node below level 10.
func (c *Command) Relaxed() bool { return c.ExactOp() != c.Op }

func anyAttention(c *Command, f *footprint) string {
	if c.ExactOp() == AttentionPaged {
		return attentionPaged(c, f)
	}
	return attention(c, f)
}
