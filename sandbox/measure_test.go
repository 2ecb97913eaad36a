package sandbox_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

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
