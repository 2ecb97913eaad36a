package op

import (
	"cmp"
	"math"
	"strings"

	"idlemesh/gpu/kernel"
)

// A Submitter queues command lists, as guest.Device does.
type Submitter interface {
	Submit([]kernel.Command) (kernel.Event, error)
}

// SubmitAll queues one or more commands in as many lists as the device's limits require, and returns the last event. It
// also divides a Gemm, GemmFast or GemmF16 that exceeds a list by itself. The bits of a Gemm do not change.
//
// If the device refuses a list, the earlier ones still run. The error counts commands from the start of that list.
func SubmitAll(device Submitter, cmds ...kernel.Command) (kernel.Event, error) {
	split := kernel.MaxCommands
	if len(cmds) <= kernel.MaxCommands {
		event, err := device.Submit(cmds)
		if err == nil || !strings.Contains(err.Error(), "submit it in parts") {
			return event, err
		}
		if len(cmds) == 1 {
			if cmds = halveGemm(cmds[0]); cmds == nil {
				return 0, err
			}
		}
		split = len(cmds) / 2
	}
	if _, err := SubmitAll(device, cmds[:split]...); err != nil {
		return 0, err
	}
	return SubmitAll(device, cmds[split:]...)
}

// halveGemm divides a valid matmul along its rows or its batch, whichever is longer. It returns nil if it cannot.
func halveGemm(c kernel.Command) []kernel.Command {
	length := max(c.M, c.L)
	half := (length/2 + 1) &^ 1 // An even count keeps BF16 operands aligned to words.
	if c.ExactOp() != kernel.Gemm || length <= 2 || c.L > 1 && c.BatchStride() > math.MaxUint32 {
		return nil
	}

	// The strides whose defaults depend on M become explicit.
	p := &c.Params
	rowStrideA := cmp.Or(p[kernel.GemmLeadA], c.K)
	if c.Flags&kernel.TransA != 0 {
		p[kernel.GemmLeadA] = cmp.Or(p[kernel.GemmLeadA], c.M)
		rowStrideA = 1
	}
	if c.L > 1 {
		p[kernel.GemmBatchDst] = uint32(c.BatchStride())
	}

	rest := c
	if c.M >= c.L {
		c.M, rest.M = half, length-half
		advance(&rest.A, half, rowStrideA)
		advance(&rest.Dst, half, cmp.Or(p[kernel.GemmLeadDst], c.N))
	} else {
		c.L, rest.L = half, length-half
		advance(&rest.A, half, p[kernel.GemmBatchA])
		advance(&rest.B, half, p[kernel.GemmBatchB])
		advance(&rest.Dst, half, p[kernel.GemmBatchDst])
	}
	if rest.L == 1 {
		clear(rest.Params[kernel.GemmBatchA : kernel.GemmBatchDst+1])
	}
	return []kernel.Command{c, rest}
}

// advance moves an F32 or BF16 operand by count strides, which are in elements.
func advance(o *kernel.Operand, count, stride uint32) {
	size := uint64(4)
	if o.Type == kernel.BF16 {
		size = 2
	}
	o.Offset += size * uint64(count) * uint64(stride)
}
