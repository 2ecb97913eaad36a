package tensor

import (
	"math"

	"idlemesh/gpu/kernel"
)

// A Recorder collects the kernel commands of tensor operations. The zero value is ready to use.
type Recorder struct {
	Commands []kernel.Command
}

// Take returns the recorded commands and empties the recorder. The next operation overwrites the returned slice.
func (r *Recorder) Take() []kernel.Command {
	cmds := r.Commands
	r.Commands = cmds[:0]
	return cmds
}

// record appends a command with the shape of dst and returns it, so that the caller can set further fields.
func (r *Recorder) record(op kernel.Op, dst, a, b Tensor) *kernel.Command {
	r.Commands = append(r.Commands, kernel.Command{
		Op: op, M: uint32(dst.Rows), N: uint32(dst.Cols), Dst: dst.Operand, A: a.Operand, B: b.Operand,
	})
	return &r.Commands[len(r.Commands)-1]
}

func bits(v float64) uint32 { return math.Float32bits(float32(v)) }

// Copy computes dst = src.
func (r *Recorder) Copy(dst, src Tensor) { r.record(kernel.Copy, dst, src, Tensor{}) }

// CopyColumns fills dst with the columns of src from first on.
func (r *Recorder) CopyColumns(dst, src Tensor, first int) {
	r.record(kernel.Copy, dst, src.Reshape(1).Row(first), Tensor{}).Params[0] = uint32(src.Cols)
}

// Zero computes x = 0.
func (r *Recorder) Zero(x Tensor) { r.record(kernel.Fill, x, Tensor{}, Tensor{}) }

// Add computes x += y.
func (r *Recorder) Add(x, y Tensor) { r.record(kernel.Add, x, x, y) }

// Mul computes x *= y, element by element.
func (r *Recorder) Mul(x, y Tensor) { r.record(kernel.Mul, x, x, y) }

// AddRow adds the vector row to every row of x.
func (r *Recorder) AddRow(x, row Tensor) { r.record(kernel.Add, x, x, row).Flags = kernel.ByRow }

// MulRow multiplies every row of x by the vector row, element by element.
func (r *Recorder) MulRow(x, row Tensor) { r.record(kernel.Mul, x, x, row).Flags = kernel.ByRow }

// ScaleRows computes dst[i] = x[i] * factors[i] for each row of x. The tensors must not overlap.
func (r *Recorder) ScaleRows(dst, x, factors Tensor) {
	c := r.record(kernel.Binary, dst, x, factors)
	c.K, c.L, c.Params = 1, 1, [10]uint32{0: kernel.Times, 1: uint32(x.Cols), 2: 1, 5: 1}
}

// Apply computes x = e(x, y, z), element by element. An operand with one row applies to every row of x, and z may be
// absent.
func (r *Recorder) Apply(e kernel.Expr, x, y, z Tensor) {
	c := r.record(kernel.Expression, x, x, y)
	c.M, c.N, c.K, c.L, c.C, c.Params = 1, 1, c.M, c.N, z.Operand, e.Params()
	for i, t := range [...]Tensor{y, z} {
		if t.Rows == 1 {
			c.Flags |= kernel.Broadcast(1+i, 2)
		}
	}
}

// Softmax replaces each row of x with its softmax.
func (r *Recorder) Softmax(x Tensor) { r.record(kernel.Softmax, x, x, Tensor{}) }

// GELU computes x = gelu(x).
func (r *Recorder) GELU(x Tensor) { r.record(kernel.Unary, x, x, Tensor{}).Params[0] = kernel.GELUOf }

// Sigmoid computes x = sigmoid(x).
func (r *Recorder) Sigmoid(x Tensor) {
	r.record(kernel.Unary, x, x, Tensor{}).Params[0] = kernel.Sigmoid
}

// SwiGLU computes gate = silu(gate) * up.
func (r *Recorder) SwiGLU(gate, up Tensor) { r.record(kernel.SwiGLU, gate, gate, up) }

// RMSNorm writes each row of x to dst, divided by its root mean square and multiplied by weight.
func (r *Recorder) RMSNorm(dst, x, weight Tensor, epsilon float64) {
	r.record(kernel.RMSNorm, dst, x, weight).Params[0] = bits(epsilon)
}

// LogSoftmax computes the log-softmax of each row of x.
func (r *Recorder) LogSoftmax(dst, x Tensor) { r.record(kernel.LogSoftmax, dst, x, Tensor{}) }

// Gather computes dst[i] = table[indices[i]] for each row of dst, dequantizing the table if necessary.
func (r *Recorder) Gather(dst, table, indices Tensor) {
	r.record(kernel.GetRows, dst, table, indices).K = uint32(table.Rows)
}

// ScatterAdd computes table[indices[i]] += src[i] for each row of src.
func (r *Recorder) ScatterAdd(table, src, indices Tensor) {
	c := r.record(kernel.GetRowsBack, table, src, indices)
	c.M, c.K = uint32(src.Rows), uint32(table.Rows)
}

// TopK writes the k largest elements of each row of x to the values tensor, and their columns to the indices tensor.
// The width of the values tensor determines k.
func (r *Recorder) TopK(values, indices, x Tensor) {
	c := r.record(kernel.TopK, values, x, Tensor{})
	c.N, c.K, c.C = uint32(x.Cols), uint32(values.Cols), indices.Operand
}

// Quantize converts x to the Q8 tensor dst.
func (r *Recorder) Quantize(dst, x Tensor) { r.record(kernel.Quantize, dst, x, Tensor{}) }

// MatMulOptions are the optional parts of a matmul.
type MatMulOptions struct {
	// Bias is added to every row of the result.
	Bias Tensor
	// Accumulate adds the result to dst instead of overwriting it.
	Accumulate bool
	// Scale multiplies the result, for float32 weights only. Zero means 1.
	Scale float64
	// Order is the summation order for 16-bit weights: kernel.Lanes or kernel.Chain.
	Order uint16
}

// MatMul computes dst = x·wᵀ with the kernel for the element type of w. Q8 weights require x in Q8 too.
func (r *Recorder) MatMul(dst, x, w Tensor, o MatMulOptions) {
	c := r.record(kernel.Gemm, dst, x, w)
	c.K, c.C = uint32(w.Cols), o.Bias.Operand
	beta := &c.Params[0]
	switch {
	case w.Type == kernel.F32:
		c.Flags, c.Params[6], beta = kernel.TransB, bits(o.Scale), &c.Params[7]
	case w.Type == kernel.Q8:
		c.Op = kernel.GemmQ8
	// For quantized weights, accumulating in a single sum (kernel.Chain) is fastest at any batch size.
	case w.Type.Format().Group > 0:
		c.Op, c.Flags = kernel.GemmGGUF, kernel.Chain
	default:
		c.Op, c.Flags = kernel.GemmGGUF, o.Order
	}
	if o.Accumulate {
		*beta = bits(1)
	}
}

// GroupBy sorts the int32 keys, and writes them to the start of groups, followed by the row that each came from. It
// writes the values to sorted in the same order.
func (r *Recorder) GroupBy(groups, sorted, keys, values Tensor) {
	c := r.record(kernel.GroupBy, groups, keys, values)
	c.M, c.N, c.C = uint32(keys.Rows), uint32(keys.Cols), sorted.Operand
}

// GroupedMatMul computes dst[i] = x[i]·w[which[i]]ᵀ, where w holds the rows of several quantized matrices.
func (r *Recorder) GroupedMatMul(dst, x, w, which Tensor) {
	c := r.record(kernel.GemmGrouped, dst, x, w)
	c.K, c.L, c.C = uint32(w.Cols), uint32(w.Rows/dst.Cols), which.Operand
}

// Sampling holds the parameters for sampling one token. The result depends only on these parameters and on the
// logits.
type Sampling struct {
	Seed              uint64
	Position          int // selects the random number within the stream of Seed
	Temperature, TopP float32
	TopK              int // zero means the whole vocabulary
}

func (s Sampling) params() [10]uint32 {
	return [10]uint32{
		uint32(s.Seed), uint32(s.Seed >> 32), uint32(s.Position), 0,
		math.Float32bits(s.Temperature), math.Float32bits(s.TopP),
	}
}

// Sample draws a token from one row of logits and writes it to the int32 tensor token.
func (r *Recorder) Sample(token, logits Tensor, s Sampling) {
	c := r.record(kernel.Sample, token, logits, Tensor{})
	c.N, c.K, c.Params = uint32(logits.Cols), uint32(s.TopK), s.params()
}
