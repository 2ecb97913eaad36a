package sandbox_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

func TestMeasure(t *testing.T) {
	p := sandbox.NewPool(sandbox.Config{VRAM: 256 << 20})
	var names []string
	hello, b, err := p.Measure(t.Context(), time.Millisecond, func(m frame.Measured) {
		names = append(names, m.Name)
		if len(p.Processes()) != 1 {
			t.Errorf("Processes = %v during a measurement, want one", p.Processes())
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	var m kernel.Measured
	if err := cbor.Unmarshal(b, &m); err != nil || m.FLOPS == 0 || m.Tokens == 0 || len(names) != 5 ||
		hello.Hardware == "" {
		t.Errorf("measured %+v, %v, on %q, steps %q", m, err, hello.Hardware, names)
	}
	if n := len(p.Processes()); n != 0 {
		t.Errorf("%d workers are left", n)
	}
	paths, err := p.Paths(t.Context())
	if err != nil || len(paths) == 0 || paths[len(paths)-1].Device != "cpu" || !paths[len(paths)-1].Opens {
		t.Errorf("Paths = %+v, %v, want cpu last", paths, err)
	}
	small := sandbox.NewPool(sandbox.Config{VRAM: 1 << 20})
	if _, _, err := small.Measure(t.Context(), time.Millisecond, nil); err == nil ||
		!strings.Contains(err.Error(), "quota") {
		t.Errorf("a device of a megabyte: %v", err)
	}
}

// TestHardwareHasOneName checks that a worker reports the same hardware name with and without its OS sandbox.
// Benchmarks run without the sandbox and are looked up by this name, so a mismatch would make their results unusable.
func TestHardwareHasOneName(t *testing.T) {
	p := sandbox.NewPool(sandbox.Config{VRAM: 256 << 20})
	defer closePool(t, p)
	measured, _, err := p.Measure(t.Context(), time.Millisecond, nil)
	if err != nil {
		t.Fatal(err)
	}
	if sells, err := p.Probe(t.Context()); err != nil || sells.Hardware != measured.Hardware {
		t.Errorf("measuring worker reports %q, confined worker %q, %v", measured.Hardware, sells.Hardware, err)
	}
}

// TestMeasureRejectsBadWorkers checks the errors for workers that violate the protocol during a benchmark.
func TestMeasureRejectsBadWorkers(t *testing.T) {
	for name, tc := range map[string]struct {
		say  func(c *frame.Conn)
		want string
	}{
		"another frame": {func(c *frame.Conn) {
			send(c, frame.TypeUsage, 0, sandbox.Usage{})
		}, "want a benchmark result"},
		"non-zero run ID": {func(c *frame.Conn) {
			send(c, frame.TypeMeasured, 7, frame.Measured{})
		}, "want a benchmark result"},
		"no end": {func(c *frame.Conn) {
			for send(c, frame.TypeMeasured, 0, frame.Measured{Total: 5}) {
			}
		}, "more than 100 steps"},
		"nonsense": {func(c *frame.Conn) { c.SendBody(frame.TypeMeasured, 0, []byte{0xff}) }, "malformed"},
		"gone":     {func(c *frame.Conn) { c.Close() }, "worker process ended"},
		"refused": {func(c *frame.Conn) {
			send(c, frame.TypeMeasured, 0, frame.Measured{End: true, Err: "too hot"})
		}, "too hot"},
	} {
		t.Run(name, func(t *testing.T) {
			p := sandbox.NewPool(sandbox.Config{Start: onMeasure(tc.say)})
			if _, _, err := p.Measure(t.Context(), time.Second, nil); err == nil ||
				!strings.Contains(err.Error(), tc.want) {
				t.Errorf("Measure = %v, want %q", err, tc.want)
			}
		})
	}
	ctx, cancel := context.WithCancel(t.Context())
	p := sandbox.NewPool(sandbox.Config{Start: onMeasure(func(*frame.Conn) { cancel() })})
	if _, _, err := p.Measure(ctx, time.Hour, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("Measure with a silent worker = %v, want context.Canceled", err)
	}
}

// onMeasure returns a StartFunc for fake workers. Each worker completes the handshake and runs the callback when it
// receives a Measure frame.
func onMeasure(say func(c *frame.Conn)) sandbox.StartFunc {
	return answering(func(c *frame.Conn, f frame.Frame) {
		switch f.Type {
		case frame.TypeSetup:
			c.Send(frame.TypeHello, 0, frame.Hello{Version: "v"})
		case frame.TypeMeasure:
			say(c)
		}
	})
}

// answering returns a StartFunc for fake workers that pass each received frame to the callback.
func answering(answer func(c *frame.Conn, f frame.Frame)) sandbox.StartFunc {
	return func(context.Context) (*sandbox.Process, error) {
		agent, own := net.Pipe()
		done := make(chan struct{})
		go func() {
			defer close(done)
			c := frame.NewConn(own)
			defer c.Close()
			for {
				f, err := c.Receive()
				if err != nil {
					return
				}
				answer(c, f)
			}
		}()
		return &sandbox.Process{Conn: agent, Kill: own.Close, Wait: func() error { <-done; return nil }}, nil
	}
}
