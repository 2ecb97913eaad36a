//go:build slow && linux

package sandbox_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/device/opencl"
	"idlemesh/sandbox"
)

// PoCL would end the worker at the first kernel that is not in its cache.
func TestConfinedPoCLOffersNoOwnKernels(t *testing.T) {
	all, _ := opencl.Devices()
	if !slices.ContainsFunc(all[:min(len(all), 1)], func(d opencl.Device) bool {
		return strings.Contains(d.Description, "Portable Computing")
	}) {
		t.Skip("requires pocl-opencl-icd as the first OpenCL driver")
	}
	err := openPool(t, sandbox.Config{Device: "opencl:0"}).Devices()[0].TestOwnKernels(t.Context())
	if !errors.Is(err, sandbox.ErrNoOwnKernels) || !strings.Contains(err.Error(), "linker") {
		t.Errorf("got %v", err)
	}
}
