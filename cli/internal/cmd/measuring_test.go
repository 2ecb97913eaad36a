package cmd

import (
	"os"
	"testing"

	"idlemesh/cli/internal/toolchain/bundled"
	"idlemesh/cli/internal/usercache"
	"idlemesh/sandbox/frame"
)

func TestMeasuringTheCPUInPlaceOfAGPUHasAReason(t *testing.T) {
	cpu := frame.Path{Device: "cpu", Opens: true}
	working := []frame.Path{{Device: "cuda:0", Why: "too old"}, {Device: "cuda:1", Opens: true}, cpu}
	broken := []frame.Path{
		{Device: "cuda", Why: "no driver"}, {Device: "opencl:0", Why: "PoCL: it is not a GPU"},
		{Device: "opencl:1", Why: "Radeon: sell it with --device opencl:1"}, cpu,
	}
	for _, tc := range []struct {
		device string
		paths  []frame.Path
		want   string
	}{
		{"auto", working, ""}, {"auto", nil, ""}, {"cpu", broken, ""}, {"opencl:1", broken, ""},
		{"auto", broken, "no NVIDIA GPU opens (no driver)"},
		{"opencl:0", broken, "opencl:0 is not a GPU"},
		{"sim:t4", nil, "sim:t4 is simulated"},
	} {
		if got := whyOnCPU(tc.device, tc.paths); got != tc.want {
			t.Errorf("%s with %v: got %q, want %q", tc.device, tc.paths, got, tc.want)
		}
	}
}

func TestKernelsForAllHomesAreCompiledWhereNoTenantsWorkerCanWrite(t *testing.T) {
	t.Setenv(usercache.Variable, t.TempDir())
	private := usercache.Path(bundled.CodeCache)
	_, closePool := openDevicePool("cuda:0")
	during, _ := os.ReadDir(private)
	closePool()
	after, err := os.ReadDir(private)
	if len(during) != 1 || len(after) != 0 || err != nil {
		t.Errorf("the shared cache holds %v during a benchmark, and then %v, %v", during, after, err)
	}
}
