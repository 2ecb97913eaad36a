package sandbox_test

import (
	"context"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// scriptedDevice returns a device whose workers test the given kernels in order. A kernel's name says what it does: the
// prefix "fast" makes it a fast path, and the suffix "crash" or "hang" keeps it from ending unless it is turned off.
func scriptedDevice(kernels ...string) *sandbox.Device {
	return sandbox.NewPool(sandbox.Config{Start: func(context.Context) (*sandbox.Process, error) {
		agent, worker := net.Pipe()
		done := make(chan error, 1)
		go func() {
			defer worker.Close()
			done <- runScript(frame.NewConn(worker), kernels)
		}()
		return &sandbox.Process{Conn: agent, Kill: worker.Close, Wait: func() error { return <-done }}, nil
	}}).Devices()[0]
}

func runScript(c *frame.Conn, kernels []string) error {
	var setup frame.Setup
	var q frame.Measure
	f, _ := c.Receive() // A failure shows in the agent, as a lost worker.
	_ = f.Into(&setup)
	_ = c.Send(frame.TypeHello, 0, frame.Hello{})
	f, _ = c.Receive()
	_ = f.Into(&q)
	for _, name := range kernels[q.From:] {
		fast := strings.HasPrefix(name, "fast")
		_ = c.Send(frame.TypeMeasured, 0, frame.Measured{Name: name, Fast: fast, Case: "case of " + name})
		switch {
		case slices.Contains(strings.Fields(setup.Off), name):
		case strings.HasSuffix(name, "crash"):
			return nil
		case strings.HasSuffix(name, "hang"):
			_, err := c.Receive()
			return err
		case q.Conform:
			passed := frame.Verdict{Kernel: name, Fast: fast, Cases: 1}
			_ = c.Send(frame.TypeMeasured, 0, frame.Measured{Verdict: &passed})
		}
	}
	return c.Send(frame.TypeMeasured, 0, frame.Measured{End: true})
}

func TestConformSurvivesKernelsThatCrashOrHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		kernels := []string{"a", "b_crash", "c", "fast_hang", "fast_d"}
		verdicts, err := scriptedDevice(kernels...).Conform(t.Context(), false, nil)
		if err != nil || len(verdicts) != len(kernels) {
			t.Fatalf("%+v, %v", verdicts, err)
		}
		for i, v := range verdicts {
			why := map[string]string{"b_crash": "process ended", "fast_hang": "hangs"}[kernels[i]]
			if v.Kernel != kernels[i] || (v.Failed > 0) != (why != "") || !strings.Contains(v.Why, why) {
				t.Errorf("%s: %+v", kernels[i], v)
			}
		}
		verdicts, err = scriptedDevice("a_crash", "b_hang", "c_crash", "d").Conform(t.Context(), false, nil)
		if err == nil || len(verdicts) != 3 {
			t.Errorf("on a broken device: %+v, %v", verdicts, err)
		}
	})
}

func TestSelfTestTurnsOffFastKernelsThatCrashOrHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := scriptedDevice("fast_crash", "fast_a", "fast_hang", "golden")
		_, _, err := d.SelfTest(t.Context(), true, 0, nil)
		off := slices.Sorted(maps.Keys(d.TurnedOff()))
		if err != nil || !slices.Equal(off, []string{"fast_crash", "fast_hang"}) {
			t.Errorf("%q are off, and the error is %v", off, err)
		}
		d = scriptedDevice("fast_crash", "golden_crash")
		if _, _, err := d.SelfTest(t.Context(), true, 0, nil); err == nil || len(d.TurnedOff()) > 0 {
			t.Errorf("on a broken device, %q are off, and the error is %v", d.TurnedOff(), err)
		}
	})
}
