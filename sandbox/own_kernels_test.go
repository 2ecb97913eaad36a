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
