package kernel

import (
	"math"
	"math/bits"
)

// A Cost is the metered cost of a command, computed from its validated shapes. Arithmetic on costs saturates at
// math.MaxUint64.
type Cost struct{ FLOP, Bytes uint64 }

// MaxFLOP and MaxBytes limit the cost of one command list, so that a launch occupies a GPU for only milliseconds, or
// a CPU for seconds.
const (
	MaxFLOP  = 1 << 36
	MaxBytes = 1 << 36
)

// RotatedListFactor is the number of FLOP of GemmRotated that count as one towards MaxFLOP. It is about the gain of
// int8 on a GPU without tensor cores. The limit would otherwise divide the layers of a large model into parts that each
// quantize the same operand. GemmHalf has half this factor.
const RotatedListFactor = 4

// InList returns what c counts towards the limits of a list, as the cost of a command of the given kernel.
func (c Cost) InList(op Op) Cost {
	if op.IsScaled() {
		c.FLOP /= uint64(RotatedListFactor / op.IntegerBytes())
	}
	return c
}

// Add returns the saturating sum of c and d.
func (c Cost) Add(d Cost) Cost { return Cost{add(c.FLOP, d.FLOP), add(c.Bytes, d.Bytes)} }

// A Reference describes the reference GPU. Work is billed as the time that it would take on this GPU.
type Reference struct {
	FLOPS     uint64 // binary32 operations per second
	Bandwidth uint64 // bytes per second
	// Kernels is the run's version of the kernel table. The reference GPU has tensor cores from version 6 on.
	Kernels Version
}

// The tensor cores of the reference GPU do so many times its FLOPS in binary16 and in 8-bit integers.
const (
	HalfSpeedup = 4
	Int8Speedup = 8
)

// For returns the reference GPU with the rate of arithmetic at which it runs c. A command counts at the rate of the
// tensor cores if the CUDA backend could run it there when its kernel was released.
func (r Reference) For(c *Command) Reference {
	if r.Kernels < 6 {
		return r
	}
	if c.IsFloat64() {
		r.FLOPS /= Float64Slowdown
	}
	switch c.Op {
	case GemmGGUF, GemmGrouped:
		if c.B.Type.Format().Group > 0 && (c.Op == GemmGrouped || !c.InLanes()) {
			r.FLOPS = mul(r.FLOPS, Int8Speedup)
		}
	case GemmRotated, GemmAffine, GemmI8: // The last two had no tensor cores when version 6 was released.
		if r.Kernels >= 7 {
			r.FLOPS = mul(r.FLOPS, Int8Speedup)
		}
	case GemmHalf:
		r.FLOPS = mul(r.FLOPS, HalfSpeedup)
	case GemmF16:
		if c.A.Type == F32 && c.B.Type == F32 {
			r.FLOPS = mul(r.FLOPS, HalfSpeedup)
		}
	case AttentionF16:
		if (c.K == 64 || c.K == 128) && c.Params[AttentionSoftCap] == 0 && u(c.M)*u(c.N) >= FlashQueries/2*u(c.L) {
			r.FLOPS = mul(r.FLOPS, HalfSpeedup)
		}
	}
	return r
}

// Picoseconds returns the time that c takes on the reference GPU under the roofline model: the longer of compute time
// and memory time, rounded down. A rate of zero counts as infinitely fast.
func (r Reference) Picoseconds(c Cost) uint64 {
	return max(picoseconds(c.FLOP, r.FLOPS), picoseconds(c.Bytes, r.Bandwidth))
}

func picoseconds(n, rate uint64) uint64 {
	const second = 1e12
	if rate == 0 {
		return 0
	}
	hi, lo := bits.Mul64(n, second)
	if hi >= rate {
		return math.MaxUint64
	}
	q, _ := bits.Div64(hi, lo, rate)
	return q
}

// Spent is a run's accumulated device usage.
type Spent struct {
	Work  uint64 // nanoseconds that the work would take on the reference GPU
	Busy  uint64 // wall-clock nanoseconds that the actual device was busy
	FLOP  uint64
	Bytes uint64
	// Relaxed reports whether any command was relaxed, so that another device may compute other bits.
	Relaxed bool
}

// prod and sum saturate at math.MaxUint64, which exceeds every buffer size and cost limit.
func prod(x ...uint64) uint64 {
	p := uint64(1)
	for _, v := range x {
		p = mul(p, v)
	}
	return p
}

func sum(x ...uint64) uint64 {
	var s uint64
	for _, v := range x {
		s = add(s, v)
	}
	return s
}

func mul(x, y uint64) uint64 {
	// Wasm has no 128-bit product, so the division tests for overflow, and only where one is possible.
	if (x|y)>>32 != 0 && x != 0 && y > math.MaxUint64/x {
		return math.MaxUint64
	}
	return x * y
}

func add(x, y uint64) uint64 {
	if x+y < x {
		return math.MaxUint64
	}
	return x + y
}
