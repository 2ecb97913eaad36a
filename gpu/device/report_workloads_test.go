package device

import (
	"strings"
	"testing"

	"idlemesh/gpu/device/internal/workload"
)

func TestEachWorkloadRunsOrHasAReason(t *testing.T) {
	all := workload.All()
	var largest uint64
	for _, w := range all {
		largest = max(largest, w.Bytes())
	}
	for _, tc := range []struct {
		onCPU         bool
		flops, memory uint64
		skipped       int
		reason        string
	}{
		{false, 1e12, largest, 0, ""},
		{false, 1e12, largest - 1, 1, "MiB of memory"},
		{false, 4e11, largest, len(all), "1000 GFLOP/s, and the device reaches 400"},
		{true, 1e12, largest, len(all), "not a GPU"},
	} {
		suited, skipped := selectWorkloads(tc.onCPU, tc.flops, tc.memory)
		if len(skipped) != tc.skipped || len(suited)+len(skipped) != len(all) ||
			len(skipped) > 0 && !strings.Contains(skipped[0].Reason, tc.reason) {
			t.Errorf("%+v: %d workloads run, and these do not: %v", tc, len(suited), skipped)
		}
	}
}
