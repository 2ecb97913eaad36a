package roofline

import (
	"fmt"
	"strings"
)

// A Kernel is the share of one kernel in a step. Its times are sums over its launches, in seconds.
type Kernel struct {
	Name     string
	Launches int
	// Busy is the time of the SMs' busiest pipe, and Waiting the time in which that pipe has nothing to do.
	Busy, Waiting float64
	// L2 and Memory are the times that the traffic needs at their bandwidths.
	L2, Memory float64
	// Seconds takes for each launch the longest of the times of the SMs, the L2 cache and the memory.
	Seconds float64
}

// A Step is the estimate for one card.
type Step struct {
	Card        string
	Kernels     []Kernel // the most expensive first
	Commitments float64  // seconds in which the GPU waits for the host to hash the state
}

// Seconds returns the time of the step.
func (s Step) Seconds() float64 {
	seconds := s.Commitments
	for _, k := range s.Kernels {
		seconds += k.Seconds
	}
	return seconds
}

// Report describes a step of the given number of tokens, and its most expensive kernels.
func (s Step) Report(tokens int) string {
	const shown = 16
	var b strings.Builder
	fmt.Fprintf(&b, "Estimate for %s: %.4f s a step, of which commitments take %.4f s; %.0f tokens/s\n",
		s.Card, s.Seconds(), s.Commitments, float64(tokens)/s.Seconds())
	fmt.Fprintf(&b, "%-24s %8s %9s %9s %9s %9s %9s\n",
		"Kernel, in ms", "Launches", "Busy", "Waiting", "L2", "Memory", "All")
	for _, k := range s.Kernels[:min(shown, len(s.Kernels))] {
		fmt.Fprintf(&b, "%-24s %8d %9.1f %9.1f %9.1f %9.1f %9.1f\n", k.Name, k.Launches,
			1e3*k.Busy, 1e3*k.Waiting, 1e3*k.L2, 1e3*k.Memory, 1e3*k.Seconds)
	}
	return b.String()
}
