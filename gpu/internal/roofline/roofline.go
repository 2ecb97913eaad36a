// Package roofline estimates an upper limit for the speed of a training step on an RTX 4090, from the launches that the
// null GPU has logged. It is safe for concurrent use.
//
// A launch takes the longer of the times that its instructions and its memory traffic need, plus LaunchSeconds. It
// reads and writes each operand once, and its scratch memory stays in the L2 cache. Latency, bank conflicts, transfers
// and the host's time are not modelled.
package roofline

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"idlemesh/gpu/internal/simt"
)

// These figures are NVIDIA's for the RTX 4090.
const (
	SMs       = 128
	SMCycles  = SMs * 2.52e9 // per second, at the boost clock
	Bandwidth = 1008e9       // bytes per second

	peakFLOPS = 2 * 128 * SMCycles // An SM does 128 float32 multiply-adds in a cycle.
)

// LaunchSeconds is the time that each launch adds. It is an assumption, not a measurement.
const LaunchSeconds = 3e-6

// A Kernel is the share of one kernel in a step.
type Kernel struct {
	Name     string
	Launches int
	// Instructions and Memory are the sums of its launches' two limits, in seconds.
	Instructions, Memory float64
	Seconds              float64
}

// A Step lists its kernels, the most expensive first.
type Step []Kernel

// Estimate returns the estimate for the launches of one step.
func Estimate(launches []Launch) Step {
	rates, kernels := Rates(), map[string]Kernel{}
	var previous Launch
	for len(launches) > 0 {
		l, parts := joinParts(launches)
		launches = launches[parts:]
		var all work
		for _, c := range l.Calls {
			all = all.plus(workOf(l.Kernel, c, l.Groups, l.continues(previous)))
		}
		rate := cmp.Or(rates[l.Kernel], rates[simt.PortableName(l.Kernel)], peakFLOPS/2)
		instructions, memory := all.products/rate, all.bytes/Bandwidth

		k := kernels[l.Kernel]
		k.Name = l.Kernel
		k.Launches += parts
		k.Instructions += instructions
		k.Memory += memory
		k.Seconds += max(instructions, memory) + float64(parts)*LaunchSeconds
		kernels[l.Kernel], previous = k, l
	}
	return slices.SortedFunc(maps.Values(kernels), func(a, b Kernel) int {
		return cmp.Or(cmp.Compare(b.Seconds, a.Seconds), cmp.Compare(a.Name, b.Name))
	})
}

// joinParts returns the first launch as it was before the planner split it, and the number of its parts.
func joinParts(launches []Launch) (whole Launch, parts int) {
	whole = launches[0]
	for parts = 1; parts < len(launches) && (launches[parts].FirstWave > 0 || launches[parts].Slice > 0); parts++ {
		if launches[parts].Slice == 0 {
			whole.Groups += launches[parts].Groups
		}
	}
	return whole, parts
}

// Seconds returns the least time of the step.
func (s Step) Seconds() (seconds float64) {
	for _, k := range s {
		seconds += k.Seconds
	}
	return seconds
}

// Report describes a step of so many tokens, and its ten most expensive kernels.
func (s Step) Report(tokens int) string {
	const shown = 10
	launches := 0
	for _, k := range s {
		launches += k.Launches
	}
	var b strings.Builder
	fmt.Fprintf(&b, "Estimated upper limit on an RTX 4090: %.0f tokens/s, at %.4f s a step with %d launches of %.0f µs\n",
		float64(tokens)/s.Seconds(), s.Seconds(), launches, 1e6*LaunchSeconds)
	fmt.Fprintf(&b, "%-24s %8s %18s %12s %8s %6s\n", "Kernel", "Launches",
		"Instructions (ms)", "Memory (ms)", "ms", "Share")
	for _, k := range s[:min(shown, len(s))] {
		fmt.Fprintf(&b, "%-24s %8d %18.1f %12.1f %8.1f %4.0f %%\n", k.Name, k.Launches, 1e3*k.Instructions, 1e3*k.Memory,
			1e3*k.Seconds, 100*k.Seconds/s.Seconds())
	}
	return b.String()
}
