package ops

import (
	"math"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
)

// The operators in this file are PyTorch's scaled_dot_product_attention and its gradient.

func attentionOperators() []operator {
	return []operator{
		single("Attention", attentionForward), {"AttentionBackward", attentionBackward},
		single("GeneratorState", generatorState),
	}
}

// generatorState returns the key from which both passes draw the same dropout: the job's seed, the stream and the step.
func generatorState(c *call) *value {
	stream := c.Int("stream", 0)
	return c.Eval(func(in []*array.Array) *array.Array {
		return array.Ints(int(in[0].I[0]), stream, int(in[0].I[1]))
	}, c.seed())
}

// drawFrom makes a command draw random numbers with a result of generatorState, from the given counter on.
func drawFrom(state *value, counter int) machine.Patch {
	return machine.Patch{From: state, Set: func(c *kernel.Command, key *array.Array) {
		c.Params[kernel.RNGSeed], c.Params[kernel.RNGSeedHigh] = uint32(key.I[0]), uint32(key.I[1])
		c.Params[kernel.RNGCounter], c.Params[kernel.RNGCounterHigh] = uint32(counter), uint32(key.I[2])
	}}
}

// attentionOperands reads the arguments query, key and value, and the optional mask and noise.
func (c *call) attentionOperands() machine.SDPA {
	q, k, v := c.real(c.arg("query")), c.real(c.arg("key")), c.real(c.arg("value"))
	for _, x := range []*value{q, k, v} {
		if x.Rank() != 4 || x.Len() == 0 {
			abort.Errorf("an operand must have four axes and some elements, not shape %v", x.Shape)
		}
	}
	if k.Dim(0) != q.Dim(0) || q.Dim(1)%k.Dim(1) != 0 || [3]int(k.Shape) != [3]int(v.Shape) {
		abort.Errorf("shapes %v, %v and %v do not match", q.Shape, k.Shape, v.Shape)
	}
	a := machine.SDPA{
		Query: q, Key: k, Value: v, Mask: c.optionalArg("mask"), Causal: c.flag("causal"), Scale: c.Float("scale", 1),
		Half: c.asksForHalf && c.HasHalf(),
	}
	if a.Mask != nil && a.Mask.Type == array.Bool {
		a.Mask = c.Express(x0.Select(number(0), number(math.Inf(-1))), a.Mask)
	}
	if noise := c.optionalArg("noise"); noise != nil {
		if !c.hasDropoutMask() && noise.Len() != 3 {
			abort.Errorf("the noise must be a mask or a generator's state")
		}
		a.Dropout, a.Seed = c.Float("dropout", 0), drawFrom(noise, 0)
	}
	return a
}

// hasDropoutMask reports whether the argument noise says which weights to keep, instead of how to draw them.
func (c *call) hasDropoutMask() bool {
	noise := c.optionalArg("noise")
	return noise != nil && noise.Type.IsFloat()
}

// suitsKernel reports whether the kernels sdpa and sdpa_back can run a node. They do not give a mask's gradient, and
// their dropout differs from that of the tiles. Both passes must drop the same weights, so dropout with a mask that may
// need a gradient stays with the tiles.
func (c *call) suitsKernel(a machine.SDPA) bool {
	mayTrainMask := a.Mask != nil && c.arg("mask").Type.IsFloat() && !a.Causal
	if c.hasDropoutMask() || c.wants(3) || mayTrainMask && a.Dropout != 0 {
		return false
	}
	return c.SuitsSDPA(a)
}

func attentionForward(c *call) *value {
	a := c.attentionOperands()
	if c.suitsKernel(a) {
		return c.Attend(a)
	}
	return c.inTiles(a).forward()
}

// attentionBackward takes the forward arguments and gradient, and returns the gradients of query, key and value. A
// fourth result is the gradient of all scores, from which that of a mask follows. Causal attention lacks it.
func attentionBackward(c *call) []*value {
	a := c.attentionOperands()
	if c.suitsKernel(a) {
		return c.AttendBackward(a, c.real(c.arg("gradient")))
	}
	return c.inTiles(a).backward()
}
