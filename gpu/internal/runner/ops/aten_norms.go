package ops

import (
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/kernel"
)

// The Python client substitutes the operators in this file for patterns in the graphs that it traces. Package contract
// describes their arguments.

func fusedNormOperators() []operator {
	return []operator{single("RMSNorm", fusedRMSNorm), single("RMSNormBackward", rmsNormBackward), single("Norms", norms)}
}

// rmsNormCommand returns the command for the rows of x, and the optional weight.
func (c *call) rmsNormCommand(op kernel.Op, x *value) (kernel.Command, *value) {
	weight := c.optionalArg("weight")
	if x.Len() == 0 || weight != nil && weight.Len() != x.Dim(-1) {
		abort.Errorf("shape %v is empty, or does not match the weight", x.Shape)
	}
	return kernel.Command{
		Op: op, M: uint32(x.Len() / x.Dim(-1)), N: uint32(x.Dim(-1)),
		Params: [10]uint32{kernel.NormEpsilon: math.Float32bits(c.Float("eps", 0))},
	}, weight
}

func fusedRMSNorm(c *call) *value {
	x := c.real(c.arg("input"))
	command, weight := c.rmsNormCommand(kernel.RMSNorm, x)
	return c.InPlace(command, x.Donate(), weight)
}

func rmsNormBackward(c *call) *value {
	in := c.alike("input", "gradient")
	x, gradient := in[0], in[1]
	command, weight := c.rmsNormCommand(kernel.RMSNormBackData, x)
	if c.Kernels.Has(command.Op) {
		return c.Launch(command, x.Shape, x, weight, gradient)
	}
	command.Op = kernel.RMSNormBack
	withWeight := c.Launch(command, []int{x.Len() + x.Dim(-1)}, x, weight, gradient)
	return c.Truncate(withWeight, x.Shape...)
}

func norms(c *call) *value {
	tensors := make([]*value, len(c.inputs))
	for i := range tensors {
		tensors[i] = c.float(i)
		if tensors[i].Len() == 0 {
			abort.Errorf("tensor %d is empty", i)
		}
	}
	return c.Norms(tensors)
}
