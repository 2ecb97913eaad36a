//go:build slow && linux

package opencl_test

import (
	"os/exec"
	"path/filepath"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/opencl"
	"idlemesh/gpu/internal/tasktest"
)

// Slow: PoCL compiles the kernels.
func TestConcurrentTasks(t *testing.T) {
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("gcc is required to build testdata/lazy.c")
	}
	opencl.OpenThrough(t, "libOpenCL.so.1").Close() // This skips the test if there is no driver.
	lazy := filepath.Join(t.TempDir(), "lazy.so")
	gcc := exec.Command("gcc", "-shared", "-fPIC", "-o", lazy, "testdata/lazy.c", "-l:libOpenCL.so.1")
	if out, err := gcc.CombinedOutput(); err != nil {
		t.Fatalf("compile testdata/lazy.c, which needs opencl-c-headers: %v\n%s", err, out)
	}
	suite, err := tasktest.New()
	if err != nil {
		t.Fatal(err)
	}
	if err := suite.Run(device.New(opencl.OpenThrough(t, lazy), 0)); err != nil {
		t.Error(err)
	}
}
