package sandbox_test

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// A faultyGPU plays the workers of a device whose benchmark runs the kernel "faulty", unless that is turned off.
type faultyGPU struct {
	driver  string
	inTrial bool        // the fault occurs in the kernel's trial
	fault   frame.Fault // without a reason, the worker crashes
	broken  bool        // checks fail too
	passes  bool        // the test of own kernels passes
	isPlain bool        // the kernel is not a fast one
}

func (g faultyGPU) open(dir string) *sandbox.Pool {
	return sandbox.NewPool(sandbox.Config{Dir: dir, Start: func(context.Context) (*sandbox.Process, error) {
		agent, worker := net.Pipe()
		done := make(chan error, 1)
		go func() {
			defer worker.Close()
			done <- g.serve(frame.NewConn(worker))
		}()
		return &sandbox.Process{Conn: agent, Kill: worker.Close, Wait: func() error { return <-done }}, nil
	}})
}

func (g faultyGPU) serve(c *frame.Conn) error {
	var setup frame.Setup
	var q frame.Measure
	f, _ := c.Receive() // A failure shows in the agent, as a lost worker.
	_ = f.Into(&setup)
	_ = c.Send(frame.TypeHello, 0, frame.Hello{Hardware: g.driver, FastKernels: "digest", Driver: true})
	f, _ = c.Receive()
	_ = f.Into(&q)
	if q.Check && !g.broken || strings.Contains(setup.Off+setup.Blamed, "faulty\n") || q.OwnKernels && g.passes {
		return c.Send(frame.TypeMeasured, 0, frame.Measured{End: true})
	}
	if (g.inTrial || setup.Isolate > 0) && !g.isPlain {
		_ = c.Send(frame.TypeKernel, 0, frame.Kernel{Name: "innocent"})
		_ = c.Send(frame.TypeKernel, 0, frame.Kernel{Name: "faulty"})
	}
	if g.fault.Why == "" {
		return nil
	}
	return c.Send(frame.TypeFault, 0, g.fault)
}

func kernelsOff(p *sandbox.Pool) string {
	return strings.Join(slices.Sorted(maps.Keys(p.Devices()[0].TurnedOff())), " ")
}

func TestBenchmarkGoesOnOnlyIfAFastKernelIsAtFault(t *testing.T) {
	lost := frame.Fault{Why: "error 716", Lost: true}
	for name, tc := range map[string]struct {
		gpu  faultyGPU
		want string
	}{
		"a fault in a trial":    {faultyGPU{inTrial: true, fault: lost}, "faulty"},
		"a crash in a trial":    {faultyGPU{inTrial: true}, "faulty"},
		"a fault after a trial": {faultyGPU{fault: lost}, "faulty"},
		"a hang":                {faultyGPU{fault: frame.Fault{Why: "timed out", Lost: true, Hung: true}}, "faulty"},
		"a plain kernel":        {faultyGPU{fault: lost, isPlain: true}, ""},
		"a broken device":       {faultyGPU{inTrial: true, fault: lost, broken: true}, ""},
		"a lack of memory":      {faultyGPU{inTrial: true, fault: frame.Fault{Why: "out of memory"}}, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := tc.gpu.open("")
			_, _, err := p.Measure(t.Context(), 0, nil)
			if kernelsOff(p) != tc.want || (err == nil) != (tc.want != "") {
				t.Errorf("%s: %q is off, and the error is %v", name, kernelsOff(p), err)
			}
		})
	}
}

func TestKernelStaysOffUntilTheDriverChanges(t *testing.T) {
	dir := t.TempDir()
	old := faultyGPU{driver: "old", inTrial: true}
	if _, _, err := old.open(dir).Measure(t.Context(), 0, nil); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct{ driver, want string }{{"old", "faulty"}, {"new", ""}, {"old", ""}} {
		p := faultyGPU{driver: step.driver}.open(dir)
		if _, err := p.Devices()[0].Check(t.Context()); err != nil || kernelsOff(p) != step.want {
			t.Errorf("with the %s driver, %q is off, and the error is %v", step.driver, kernelsOff(p), err)
		}
	}
}

func TestDamagedListOfKernelsIsIgnored(t *testing.T) {
	dir := t.TempDir()
	faultyGPU{}.open(dir).Devices()[0].TurnOff("faulty", "a test says so")
	files, err := filepath.Glob(filepath.Join(dir, "kernels-off-*.json"))
	if err != nil || len(files) != 1 {
		t.Fatalf("the files are %q, %v", files, err)
	}
	for text, want := range map[string]string{`{"off": {"a`: "", `{"off": {"a": "", "b\nc": ""}}`: "a"} {
		if err := os.WriteFile(files[0], []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := kernelsOff(faultyGPU{}.open(dir)); got != want {
			t.Errorf("with %s, %q is off", text, got)
		}
	}
}

func TestWorkersCanTurnOffOnlySoManyKernels(t *testing.T) {
	d := faultyGPU{}.open("").Devices()[0]
	for i := 0; d.TurnOff(fmt.Sprintf("%048d", i), "a worker says so"); i++ {
	}
	if _, err := d.Check(t.Context()); err != nil || len(d.TurnedOff()) != 200 {
		t.Errorf("with %d kernels off, a worker starts with %v", len(d.TurnedOff()), err)
	}
}
