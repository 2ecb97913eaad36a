package selftest

import (
	"math"

	"idlemesh/gpu/kernel"
)

// An SDPA describes a command of kernel.SDPA and that of its gradient.
type SDPA struct {
	Sequences, Tokens, Heads, KVHeads, Dim, Rows uint32
	Flags                                        uint16
	Dropout                                      float32
	// Skipped is the number of tiles at each end that the commands leave out.
	Skipped uint32
}

// Commands returns the forward command and then the backward one. Their counter carries into its high word.
func (s SDPA) Commands() []kernel.Command {
	forward := kernel.Command{Op: kernel.SDPA, Flags: s.Flags, M: s.Tokens, N: s.Heads, K: s.Dim, L: s.KVHeads}
	forward.Params = [10]uint32{
		kernel.RNGSeed: 5, kernel.RNGSeedHigh: 6, kernel.RNGCounter: math.MaxUint32 - 2, kernel.RNGCounterHigh: 7,
		kernel.SDPASequences: s.Sequences, kernel.SDPARows: s.Rows, kernel.SDPAScale: math.Float32bits(0.3),
		kernel.SDPADropout: math.Float32bits(s.Dropout), kernel.SDPAFirstTile: s.Skipped,
	}
	forward.Params[kernel.SDPATiles] = uint32(forward.SDPATileCount()) - 2*s.Skipped
	backward := forward
	backward.Op = kernel.SDPABack
	return []kernel.Command{forward, backward}
}

// sdpaCommands returns the part of ExactCommands for SDPA and SDPABack.
func sdpaCommands() []kernel.Command {
	s := SDPA{
		Sequences: 1, Tokens: 19, Heads: 2, KVHeads: 1, Dim: 5, Rows: 21, Dropout: 0.25,
		Flags: kernel.Causal | kernel.Masked | kernel.MaskByToken,
	}
	half := s
	half.Dim, half.Flags = 8, kernel.Causal|kernel.HalfScores
	return append(s.Commands(), half.Commands()...)
}
