package tensor

import (
	"math"

	"idlemesh/gpu/kernel"
)

// Ops lists the operations that have a gradient. Recorder documents them.
//
// Each returns its result, and the caller must continue with that. A Recorder writes it to the first argument, whereas
// a Tape changes no argument, and takes from a dst argument only its shape.
type Ops interface {
	Copy(dst, src Tensor) Tensor
	CopyColumns(dst, src Tensor, first int) Tensor
	Zero(x Tensor) Tensor
	Add(x, y Tensor) Tensor
	Mul(x, y Tensor) Tensor
	AddRow(x, row Tensor) Tensor
	MulRow(x, row Tensor) Tensor
	ScaleRows(dst, x, factors Tensor) Tensor
	Softmax(x Tensor) Tensor
	GELU(x Tensor) Tensor
	Sigmoid(x Tensor) Tensor
	SigmoidGate(x, gate Tensor) Tensor
	SwiGLU(gate, up Tensor) Tensor
	ClampedSwiGLU(gate, up Tensor, alpha, limit float32) Tensor
	RMSNorm(dst, x, weight Tensor, epsilon float64) Tensor
	Gather(dst, table, indices Tensor) Tensor
	ScatterAdd(table, src, indices Tensor) Tensor
	Project(x Tensor, projections []Projection, o ProjectOptions)
	TopK(values, indices, x Tensor) (topValues, topIndices Tensor)
	GroupBy(groups, sorted, keys, values Tensor) (sortedKeys, sortedValues Tensor)
	GroupedMatMul(dst, x, w, which Tensor) Tensor
}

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
	return r.last()
}

func (r *Recorder) last() *kernel.Command { return &r.Commands[len(r.Commands)-1] }

func bits(v float64) uint32 { return math.Float32bits(float32(v)) }

// Copy computes dst = src.
func (r *Recorder) Copy(dst, src Tensor) Tensor {
	r.record(kernel.Copy, dst, src, Tensor{})
	return dst
}

// CopyColumns fills dst with the columns of src from first on.
func (r *Recorder) CopyColumns(dst, src Tensor, first int) Tensor {
	r.Copy(dst, src.from(first))
	r.last().Params[kernel.CopyLeadA] = uint32(src.Cols)
	return dst
}

// setColumns writes src to the columns of dst from first on.
func (r *Recorder) setColumns(dst, src Tensor, first int) {
	r.Copy(dst.from(first).Shaped(dst.Rows, src.Cols), src)
	r.last().Params[kernel.CopyLeadDst] = uint32(dst.Cols)
}

// Zero computes x = 0.
func (r *Recorder) Zero(x Tensor) Tensor { return r.fill(x, 0) }

func (r *Recorder) fill(x Tensor, v float64) Tensor {
	r.record(kernel.Fill, x, Tensor{}, Tensor{}).Params[kernel.FillBits] = bits(v)
	return x
}

// Add computes x += y.
func (r *Recorder) Add(x, y Tensor) Tensor {
	r.record(kernel.Add, x, x, y)
	return x
}

// Mul computes x *= y, element by element.
func (r *Recorder) Mul(x, y Tensor) Tensor {
	r.record(kernel.Mul, x, x, y)
	return x
}

// AddRow adds the vector row to every row of x.
func (r *Recorder) AddRow(x, row Tensor) Tensor {
	r.record(kernel.Add, x, x, row).Flags = kernel.ByRow
	return x
}

// MulRow multiplies every row of x by the vector row, element by element.
func (r *Recorder) MulRow(x, row Tensor) Tensor {
	r.record(kernel.Mul, x, x, row).Flags = kernel.ByRow
	return x
}

// ScaleRows computes dst[i] = x[i] * factors[i] for each row of x. The tensors must not overlap.
func (r *Recorder) ScaleRows(dst, x, factors Tensor) Tensor {
	// The columns are the last axis, because the CPU vectorises only along that one.
	r.binary(kernel.Times, dst, x, factors, [4]int{1, 1, dst.Rows, dst.Cols}, [4]int{2: dst.Cols, 3: 1}, [4]int{2: 1})
	return dst
}

// binary computes dst = f(a, b) over four axes, along which the operands have the given strides.
func (r *Recorder) binary(f kernel.Function, dst, a, b Tensor, shape, stridesA, stridesB [4]int) {
	c := r.record(kernel.Binary, dst, a, b)
	c.M, c.N, c.K, c.L = uint32(shape[0]), uint32(shape[1]), uint32(shape[2]), uint32(shape[3])
	c.Params[kernel.BinaryFunction] = f
	for axis := range shape {
		c.Params[kernel.BinaryStridesA+axis] = uint32(stridesA[axis])
		c.Params[kernel.BinaryStridesB+axis] = uint32(stridesB[axis])
	}
}

// An expression reads its three operands under these names.
var argX, argY, argZ = kernel.Load(0, 0), kernel.Load(1, 0), kernel.Load(2, 0)

// apply computes x = e(x, y, z), element by element. An operand with one row applies to every row of x, and an operand
// that e does not read must be absent.
func (r *Recorder) apply(e kernel.Expr, x, y, z Tensor) Tensor {
	c := r.record(kernel.Expression, x, x, y)
	c.M, c.N, c.K, c.L = 1, 1, c.M, c.N
	c.C, c.Params = z.Operand, e.Encode()
	const rowAxis = 2
	for i, t := range [...]Tensor{y, z} {
		if t.Rows == 1 {
			c.Flags |= kernel.Broadcast(1+i, rowAxis)
		}
	}
	return x
}

// reduce writes to each row of dst the result of f for the next n rows of x, column by column.
func (r *Recorder) reduce(f kernel.Function, dst, x Tensor, n int) Tensor {
	c := r.record(kernel.Reduce, dst, x, Tensor{})
	c.N, c.K = uint32(n), uint32(dst.Cols)
	c.Params[kernel.ReduceFunction] = f
	return dst
}

// Sum writes the sum of the elements of x to the single element of dst.
func (r *Recorder) Sum(dst, x Tensor) { r.reduce(kernel.ReduceSum, dst.Shaped(1, 1), x, x.elements()) }

// Softmax replaces each row of x with its softmax.
func (r *Recorder) Softmax(x Tensor) Tensor {
	r.record(kernel.Softmax, x, x, Tensor{})
	return x
}

// LogSoftmax computes the log-softmax of each row of x.
func (r *Recorder) LogSoftmax(dst, x Tensor) { r.record(kernel.LogSoftmax, dst, x, Tensor{}) }

// unary computes x = f(x).
func (r *Recorder) unary(f kernel.Function, x Tensor) Tensor {
	r.unaryWith(f, x, x, 0, 0)
	return x
}

// unaryWith computes dst = f(x) for a function with the parameters p and q.
func (r *Recorder) unaryWith(f kernel.Function, dst, x Tensor, p, q float64) {
	c := r.record(kernel.Unary, dst, x, Tensor{})
	c.Params = [10]uint32{kernel.UnaryFunction: f, kernel.UnaryP: bits(p), kernel.UnaryQ: bits(q)}
}

// GELU computes x = gelu(x).
func (r *Recorder) GELU(x Tensor) Tensor { return r.unary(kernel.GELUOf, x) }

// Sigmoid computes x = sigmoid(x).
func (r *Recorder) Sigmoid(x Tensor) Tensor { return r.unary(kernel.Sigmoid, x) }

// SigmoidGate computes x *= sigmoid(gate).
func (r *Recorder) SigmoidGate(x, gate Tensor) Tensor {
	return r.apply(argX.Mul(argY.Apply(kernel.Sigmoid)), x, gate, Tensor{})
}

// SwiGLU computes gate = silu(gate) * up.
func (r *Recorder) SwiGLU(gate, up Tensor) Tensor {
	r.record(kernel.SwiGLU, gate, gate, up)
	return gate
}

// ClampedSwiGLU computes gate = g·sigmoid(alpha·g)·(u + 1). The value g is gate and u is up, except that g is at most
// the limit, and so is the magnitude of u.
func (r *Recorder) ClampedSwiGLU(gate, up Tensor, alpha, limit float32) Tensor {
	g, sameG := argX.Combine(kernel.Least, kernel.Constant(limit)), kernel.Expr([]byte{kernel.OpDup})
	swish := g.Mul(sameG.Mul(kernel.Constant(alpha)).Apply(kernel.Sigmoid))
	return r.apply(swish.Mul(clamp(argY, limit).Add(kernel.Constant(1))), gate, up, Tensor{})
}

// clamp limits the magnitude of x.
func clamp(x kernel.Expr, limit float32) kernel.Expr {
	return x.Combine(kernel.Least, kernel.Constant(limit)).Combine(kernel.Most, kernel.Constant(-limit))
}

// RMSNorm writes each row of x to dst, divided by its root mean square and multiplied by the optional weight.
func (r *Recorder) RMSNorm(dst, x, weight Tensor, epsilon float64) Tensor {
	r.record(kernel.RMSNorm, dst, x, weight).Params[kernel.NormEpsilon] = bits(epsilon)
	return dst
}

// Gather computes dst[i] = table[indices[i]] for each row of dst, dequantizing the table if necessary.
func (r *Recorder) Gather(dst, table, indices Tensor) Tensor {
	r.record(kernel.GetRows, dst, table, indices).K = uint32(table.Rows)
	return dst
}

// ScatterAdd computes table[indices[i]] += src[i] for each row of src.
func (r *Recorder) ScatterAdd(table, src, indices Tensor) Tensor {
	c := r.record(kernel.GetRowsBack, table, src, indices)
	c.M, c.K = uint32(src.Rows), uint32(table.Rows)
	return table
}

// TopK writes the k largest elements of each row of x to the values tensor, and their columns to the indices tensor.
// The width of the values tensor determines k.
func (r *Recorder) TopK(values, indices, x Tensor) (topValues, topIndices Tensor) {
	c := r.record(kernel.TopK, values, x, Tensor{})
	c.N, c.K, c.C = uint32(x.Cols), uint32(values.Cols), indices.Operand
	return values, indices
}

// GroupBy sorts the int32 keys, and writes them to the start of groups, followed by the row that each came from. It
// writes the values to sorted in the same order.
func (r *Recorder) GroupBy(groups, sorted, keys, values Tensor) (sortedKeys, sortedValues Tensor) {
	c := r.record(kernel.GroupBy, groups, keys, values)
	c.M, c.N, c.C = uint32(keys.Rows), uint32(keys.Cols), sorted.Operand
	return groups, sorted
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
		kernel.RNGSeed:           uint32(s.Seed),
		kernel.RNGSeed + 1:       uint32(s.Seed >> 32),
		kernel.RNGCounter:        uint32(s.Position),
		kernel.SampleTemperature: math.Float32bits(s.Temperature),
		kernel.SampleTopP:        math.Float32bits(s.TopP),
	}
}

// Sample draws a token from one row of logits and writes it to the int32 tensor token.
func (r *Recorder) Sample(token, logits Tensor, s Sampling) {
	c := r.record(kernel.Sample, token, logits, Tensor{})
	c.N, c.K, c.Params = uint32(logits.Cols), uint32(s.TopK), s.params()
}
