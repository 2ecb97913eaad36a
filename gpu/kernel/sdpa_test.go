package kernel_test

import (
	"math"
	"strings"
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

func TestSDPAPartsCoverAllTilesAndCostTheirScores(t *testing.T) {
	const maxFLOP, ofScore = 2e6, 4*16 + 24
	var checker kernel.Checker
	for _, size := range [][2]uint32{{1, 1}, {128, 128}, {300, 50}, {50, 300}, {700, 300}, {300, 700}, {513, 256}} {
		for _, flags := range []uint16{0, kernel.Causal} {
			s := selftest.SDPA{Sequences: 2, Tokens: size[0], Rows: size[1], Heads: 3, KVHeads: 1, Dim: 4, Flags: flags}
			c := s.Commands()[0]
			var next uint64
			for _, part := range c.SDPAParts(maxFLOP) {
				first, tiles := next, part.Params[kernel.SDPATiles]
				var want uint64
				for range tiles {
					want += ofScore * max(c.SDPATile(next).Tokens, 32) * c.SDPATile(next).Rows
					next++
				}
				got := checker.Cost(&part).FLOP
				if uint64(part.Params[kernel.SDPAFirstTile]) != first || got != want || tiles > 1 && got > maxFLOP {
					t.Errorf("%v: part %v has %d FLOP, want %d from tile %d", s, part.Params, got, want, first)
				}
			}
			if next != c.SDPATileCount() {
				t.Errorf("%v: the parts have %d tiles of %d", s, next, c.SDPATileCount())
			}
		}
	}
}

func TestSDPABeyondItsLimitsIsRejected(t *testing.T) {
	for want, change := range map[string]func(*kernel.Command){
		"not a multiple": func(c *kernel.Command) { c.L = 3 },
		"above 256":      func(c *kernel.Command) { c.K = kernel.MaxSDPAHead + 1 },
		"1 to 2^15":      func(c *kernel.Command) { c.Params[kernel.SDPARows] = kernel.MaxSDPARows + 1 },
		"below 1":        func(c *kernel.Command) { c.Params[kernel.SDPADropout] = math.Float32bits(1) },
		"at least +0":    func(c *kernel.Command) { c.Params[kernel.SDPADropout] = math.Float32bits(-0.5) },
		"flag Masked":    func(c *kernel.Command) { c.Flags = kernel.MaskByHead },
		"2^31 tiles":     func(c *kernel.Command) { c.Params[kernel.SDPASequences] = 1 << 30 },
		"1 to 2^16":      func(c *kernel.Command) { c.Params[kernel.SDPATiles] = kernel.MaxSDPATiles + 1 },
		"exceed those":   func(c *kernel.Command) { c.Params[kernel.SDPAFirstTile] = math.MaxUint32 },
		"B needs 4320":   func(c *kernel.Command) { c.Flags, c.Params[kernel.SDPARows] = kernel.Masked, 120 },
	} {
		c := validCommands()["sdpa"]
		change(&c)
		if _, err := kernel.Check(&c, size); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
