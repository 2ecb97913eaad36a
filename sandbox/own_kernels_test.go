package sandbox_test

import (
	"errors"
	"testing"
	"time"

	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

func TestCompilerFaultIsRememberedUntilTheDriverChanges(t *testing.T) {
	dir := t.TempDir()
	gpu := faultyGPU{driver: "1", isPlain: true, fault: frame.Fault{Why: "item 3 differs", Compiler: true}}
	d := gpu.open(dir).Devices()[0]
	_, _, err := d.Measure(t.Context(), time.Second, nil)
	if fault, ok := errors.AsType[*sandbox.DeviceError](err); !ok || !fault.InCompiler || len(d.TurnedOff()) > 0 {
		t.Fatalf("got %v, and the fast kernels %q are off", err, d.TurnedOff())
	}
	for _, tc := range []struct{ driver, want string }{{"1", "item 3 differs"}, {"2", ""}, {"1", ""}} {
		gpu.driver = tc.driver
		d := gpu.open(dir).Devices()[0]
		if _, err := d.Check(t.Context()); err != nil || d.CompilerFault() != tc.want {
			t.Errorf("with driver %s, the fault is %q, want %q; the check: %v", tc.driver, d.CompilerFault(), tc.want, err)
		}
	}
}

func TestMiscompiledKernelIsAvoidedUntilTheDriverChanges(t *testing.T) {
	dir := t.TempDir()
	gpu := faultyGPU{isPlain: true, fault: frame.Fault{Why: "item 3 differs", Compiler: true, Blame: "faulty"}}
	for i, tc := range []struct {
		driver    string
		isAvoided bool
	}{{"1", false}, {"1", true}, {"2", false}} {
		gpu.driver = tc.driver
		d := gpu.open(dir).Devices()[0]
		if _, err := d.Check(t.Context()); err != nil {
			t.Fatal(err)
		}
		err := d.TestOwnKernels(t.Context())
		if _, isBlamed := errors.AsType[*sandbox.KernelError](err); isBlamed == tc.isAvoided || d.CompilerFault() != "" {
			t.Errorf("pool %d: %v, and the compiler's fault is %q", i, err, d.CompilerFault())
		}
	}
}

func TestCompilerIsTestedOnceForEachDriver(t *testing.T) {
	dir := t.TempDir()
	for i, tc := range []struct {
		driver            string
		passes, isTrusted bool
	}{{"1", false, false}, {"1", true, true}, {"1", false, true}, {"2", false, false}} {
		gpu := faultyGPU{driver: tc.driver, isPlain: true, passes: tc.passes, fault: frame.Fault{Why: "wrong"}}
		d := gpu.open(dir).Devices()[0]
		if _, err := d.Check(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := d.TestOwnKernelsOnce(t.Context()); (err == nil) != tc.isTrusted {
			t.Errorf("pool %d: %v", i, err)
		}
	}
}
