package ops

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

// The loss of connectionist temporal classification (Graves et al., 2006) is a recurrence over time, so it runs on the
// host.

func atenCTCOperators() []operator {
	return []operator{single("_ctc_loss", ctcLoss), single("_ctc_loss_backward", ctcLossBackward)}
}

// A ctcSequence is one sample of a batch.
type ctcSequence struct {
	logProbs *array.Array // of the whole batch, by time, sample and class
	sample   int
	frames   int
	states   []int // the classes of the target, with a blank around each
}

// ctcSequences reads the arguments of ctcArguments. The targets are either padded or concatenated.
func ctcSequences(in []*array.Array, blank int) (sequences []ctcSequence) {
	logProbs, targets, start := in[0], in[1], 0
	for i := range logProbs.Shape[1] {
		frames, length, room := in[2].I[i], in[3].I[i], targets.Len()-start
		if len(targets.Shape) == 2 {
			start, room = i*targets.Shape[1], targets.Shape[1]
		}
		if frames < 0 || frames > int64(logProbs.Shape[0]) || length < 0 || length > int64(room) {
			abort.Errorf("the lengths of sample %d exceed its input or its target", i)
		}
		states := []int{blank}
		for _, class := range targets.I[start:][:length] {
			states = append(states, array.Index(class, logProbs.Shape[2]), blank)
		}
		sequences = append(sequences, ctcSequence{logProbs, i, int(frames), states})
		start += int(length)
	}
	return sequences
}

func (c *call) ctcArguments() []*value {
	return []*value{c.arg("log_probs"), c.arg("targets"), c.arg("input_lengths"), c.arg("target_lengths")}
}

// at returns the position of a class at a frame in the log-probabilities.
func (s ctcSequence) at(frame, class int) int {
	return (frame*s.logProbs.Shape[1]+s.sample)*s.logProbs.Shape[2] + class
}

// paths returns, for each frame and state, the log-probability of the paths that arrive there, and that of the whole
// target. If reversed is set, both frames and states count from the end.
func (s ctcSequence) paths(reversed bool) (table [][]float64, total float64) {
	states := slices.Clone(s.states)
	if reversed {
		slices.Reverse(states)
	}
	previous := slices.Repeat([]float64{math.Inf(-1)}, len(states))
	previous[0] = 0
	for frame := range s.frames {
		if reversed {
			frame = s.frames - 1 - frame
		}
		row := make([]float64, len(states))
		for i, class := range states {
			sum := previous[i]
			if i > 0 {
				sum = logAddExp(sum, previous[i-1])
			}
			if i > 1 && class != states[i-2] { // A path may skip the blank between different classes.
				sum = logAddExp(sum, previous[i-2])
			}
			row[i] = sum + s.logProbs.At(s.at(frame, class))
		}
		table, previous = append(table, row), row
	}
	total = previous[len(states)-1]
	if len(states) > 1 {
		total = logAddExp(total, previous[len(states)-2])
	}
	return table, total
}

func ctcLoss(c *call) *value {
	blank := c.Int("blank", 0)
	return c.Eval(func(in []*array.Array) *array.Array {
		out := array.New(array.Float32, in[0].Shape[1])
		for i, s := range ctcSequences(in, blank) {
			_, total := s.paths(false)
			out.Set(i, -total)
		}
		return out
	}, c.ctcArguments()...)
}

// ctcLossBackward assumes, as PyTorch does, that the log-probabilities come from a log_softmax.
func ctcLossBackward(c *call) *value {
	blank, zeroInfinity := c.Int("blank", 0), c.flag("zero_infinity")
	return c.Eval(func(in []*array.Array) *array.Array {
		out := array.New(array.Float32, in[0].Shape...)
		for i, s := range ctcSequences(in, blank) {
			alpha, total := s.paths(false)
			if zeroInfinity && math.IsInf(total, -1) {
				continue
			}
			beta, _ := s.paths(true)
			for frame := range s.frames {
				through := slices.Repeat([]float64{math.Inf(-1)}, out.Shape[2])
				for k, class := range s.states {
					through[class] = logAddExp(through[class], alpha[frame][k]+beta[s.frames-1-frame][len(s.states)-1-k])
				}
				for class, sum := range through {
					logProb := in[0].At(s.at(frame, class))
					out.Set(s.at(frame, class), (math.Exp(logProb)-math.Exp(sum-total-logProb))*in[4].At(i))
				}
			}
		}
		return out
	}, append(c.ctcArguments(), c.arg("grad"))...)
}
