package ops

import (
	"math"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/kernel"
)

func lossOperators() []operator {
	return []operator{
		single("NegativeLogLikelihoodLoss", func(c *call) *value { return c.likelihoodLoss(c.float(0)) }),
		{"SoftmaxCrossEntropyLoss", func(c *call) []*value {
			logProbabilities := c.rowwise(kernel.Command{Op: kernel.LogSoftmax}, c.float(0).Move(1, -1)).Move(-1, 1)
			return []*value{c.likelihoodLoss(logProbabilities), logProbabilities}
		}},
	}
}

// likelihoodLoss computes the loss for the classes in input 1, with the optional class weights in input 2.
func (c *call) likelihoodLoss(logProbabilities *value) *value {
	x, ignored := logProbabilities, float64(c.Int("ignore_index", math.MinInt))
	counted := c.each(c.in(1), array.Bool, func(class float64) float64 {
		return float64(array.FromBool(class != ignored))
	})
	classes, weights := c.where(counted, c.in(1), c.like(c.in(1), 0)), c.cast(counted, x.Type)
	if v := c.optional(2); v != nil {
		weights = c.mul(weights, c.Gather(v, 0, classes))
	}
	losses := c.mul(c.gatherElements(x, 1, classes.Unsqueeze(1)).At(1, 0), c.sub(c.like(x, 0), weights))
	total := func(v *value) *value { return c.Reshape(c.sum(v, axesFrom(v, 0))) }
	switch c.choice("reduction", "mean", "sum", "none") {
	case "mean":
		return c.div(total(losses), total(weights))
	case "sum":
		return total(losses)
	}
	return losses
}
