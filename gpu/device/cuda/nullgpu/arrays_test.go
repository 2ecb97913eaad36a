//go:build slow && linux && cgo

package nullgpu_test

import (
	"fmt"
	"testing"

	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/npy"
)

// Slow: it runs 10,000 iterations of k-means on 100,000 points.
func TestArrayLoopHasFlatMemoryAndNoStalls(t *testing.T) {
	const points, features = 100_000, 16
	n := newNode(t, fmt.Sprint("-DLARGE_DOWNLOAD_ENDS_UNIT=", 4*8*features))
	header := npy.Header{Type: array.Float32, Shape: []int{points, features}}.Bytes()
	run := func(iterations int) unit {
		k := n.newBareTask(t, "arrays")
		k.spec.Inputs["x"] = k.add(blobOf(append(header, make([]byte, 4*points*features)...)))
		k.spec.Args = []string{"-n", fmt.Sprint(iterations), "kmeans"}
		k.spec.Limits.Memory = 32 << 20
		units, err := n.run(t.Context(), k)
		if err != nil {
			t.Fatal(err)
		}
		total := unit{}
		for _, u := range units {
			for _, name := range []string{"Kernels", "Stalls", "CPU"} {
				total[name] += u[name]
			}
			total["PeakBytes"] = max(total["PeakBytes"], u["PeakBytes"])
		}
		t.Logf("%d iterations: %v", iterations, total)
		return total
	}
	short, long := run(1000), run(10_000)
	// The queue waits for any list that is a second old, so a busy machine can add a stall for each list. One list
	// holds over twenty iterations.
	const mostLists = 10_000 / 20
	if long["Kernels"] < 10_000 || long["PeakBytes"] > short["PeakBytes"] || long["Stalls"] > short["Stalls"]+mostLists {
		t.Error("the memory grows with the iterations, or they stall")
	}
}
