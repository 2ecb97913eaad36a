package ops

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

// The numbers of ONNX's random operators follow from the node, its attribute seed and the run's inputs. A result
// therefore depends neither on how samples are divided among tasks nor on their order, and a checker can repeat a
// single sample.

func randomOperators() []operator {
	normal := func(c *call, shape []int) *value {
		return c.add(c.scale(c.noise(kernel.Normal, shape), float64(c.Float("scale", 1))), c.Literal(c.Float("mean", 0)))
	}
	uniform := func(c *call, shape []int) *value {
		low := c.Float("low", 0)
		return c.add(c.scale(c.noise(kernel.Uniform, shape), float64(c.Float("high", 1)-low)), c.Literal(low))
	}
	return []operator{
		single("RandomNormal", func(c *call) *value { return c.typed(normal(c, c.resultShape()), array.Float32) }),
		single("RandomUniform", func(c *call) *value { return c.typed(uniform(c, c.resultShape()), array.Float32) }),
		single("RandomNormalLike", func(c *call) *value { return c.typed(normal(c, c.in(0).Shape), c.in(0).Type) }),
		single("RandomUniformLike", func(c *call) *value { return c.typed(uniform(c, c.in(0).Shape), c.in(0).Type) }),
		single("Bernoulli", func(c *call) *value {
			margin := c.apply(relu, c.sub(c.float(0), c.noise(kernel.Uniform, c.in(0).Shape)).Donate())
			return c.typed(c.Unary(kernel.Sign, margin.Donate(), 0, 0), c.in(0).Type)
		}),
		single("Multinomial", multinomial),
	}
}

// isRandom reports whether an operator gives other results for equal inputs, so that it must not be folded.
func isRandom(op string) bool {
	return slices.Contains([]string{"RandomNormal", "RandomUniform", "RandomNormalLike", "RandomUniformLike", "Bernoulli",
		"Multinomial"}, op)
}

// typed labels x with the type in the attribute dtype, or else with the fallback.
func (c *call) typed(x *value, fallback array.Type) *value {
	return x.As(array.Type(c.Int("dtype", int(fallback))))
}

// noise returns the run's next stream of random numbers, so each iteration of a loop gets its own.
func (c *call) noise(distribution kernel.Function, shape []int) *value {
	c.program.streams++
	return c.RandomFromInputs(distribution, shape, math.Float32bits(c.Float("seed", 0)), c.program.streams)
}

// multinomial samples by the Gumbel-max trick.
func multinomial(c *call) *value {
	logits := c.float(0)
	u := c.noise(kernel.Uniform, []int{logits.Dim(0), c.Int("sample_size", 1), logits.Dim(1)})
	exponential := c.scale(c.apply(log, c.clamp(u.Donate(), 0x1p-25, 1).Donate()), -1)
	return c.typed(c.positions(c.sub(logits.Unsqueeze(1), c.apply(log, exponential.Donate())), true, false), array.Int32)
}
