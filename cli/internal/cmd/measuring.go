package cmd

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"strings"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/toolchain/bundled"
	"idlemesh/cli/internal/usercache"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// sharingWorkers configures workers that use the modules and kernels which the user's homes share, if there are any.
//
// The caller must replace Dir with a new directory below it. What these workers compile reaches every home, so it must
// not pass through the temp directory, which the workers of a running node's tenants can write. The cache removes a
// directory named *.partial that a killed process has left.
func sharingWorkers(device string) sandbox.Config {
	c := sandbox.Config{Device: device, Dir: usercache.Dir(bundled.CodeCache)}
	if c.Dir != "" {
		c.Release = bundled.Release("", false)
	}
	return c
}

// openDevicePool returns a pool for tests and benchmarks of one device, which starts from the user's compiled kernels.
// The caller must call closePool once its workers have ended.
func openDevicePool(device string) (_ *sandbox.Pool, closePool func()) {
	c := sharingWorkers(device)
	c.Log = slog.New(slog.DiscardHandler)
	c.Dir, _ = os.MkdirTemp(c.Dir, "bench-*.partial") // Without a directory, the driver only compiles again.
	return sandbox.NewPool(c), func() { os.RemoveAll(c.Dir) }
}

// noteCPU warns before a measurement if the device stands for a GPU, but its kernels will run on the CPU.
func (t commands) noteCPU(ctx context.Context, device string) {
	var paths []frame.Path
	if device == "auto" || strings.HasPrefix(device, "opencl:") {
		paths, _ = localnode.ListPaths(ctx) // The measurement itself reports a worker that does not start.
	}
	if why := whyOnCPU(device, paths); why != "" {
		t.State("warning", "this measures the CPU, because "+why)
	}
}

// whyOnCPU returns the reason that a device other than "cpu" computes on the CPU, or "" if none is known.
func whyOnCPU(device string, paths []frame.Path) string {
	isCPU := func(p frame.Path) bool { return p.Device == device && strings.HasSuffix(p.Why, "it is not a GPU") }
	isGPU := func(p frame.Path) bool { return p.Opens && localnode.IsCUDA(p.Device) }
	switch {
	case strings.HasPrefix(device, "sim:"):
		return device + " is simulated"
	case slices.ContainsFunc(paths, isCPU):
		return device + " is not a GPU"
	case device == "auto" && len(paths) > 0 && !slices.ContainsFunc(paths, isGPU):
		return "no NVIDIA GPU opens (" + oneLine(paths[0].Why) + ")"
	}
	return ""
}
