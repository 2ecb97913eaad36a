package worker_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
	"idlemesh/sandbox/worker"
)

// TestMain lets the test binary act as its own worker process.
func TestMain(m *testing.M) {
	mine, err := worker.Attack(os.Args)
	if slices.Equal(os.Args, sandbox.Args) {
		mine, err = true, worker.Main(context.Background())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	if mine {
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// spin is a module whose _start never ends.
const spin = "\x00asm\x01\x00\x00\x00" + "\x01\x04\x01\x60\x00\x00" + "\x03\x02\x01\x00" +
	"\x07\x0a\x01\x06_start\x00\x00" + "\x0a\x09\x01\x07\x00\x03\x40\x0c\x00\x0b\x0b"

// TestEndsWithItsAgent checks that a worker exits when its connection is closed, in every state, including while a
// guest is spinning.
func TestEndsWithItsAgent(t *testing.T) {
	greet := func(c *frame.Conn) error {
		if err := c.Send(frame.TypeSetup, 0, frame.Setup{Device: "cpu"}); err != nil {
			return err
		}
		_, err := c.Receive()
		return err
	}
	bind := func(c *frame.Conn) error {
		if err := greet(c); err != nil {
			return err
		}
		return c.Send(frame.TypeBind, 0, nil)
	}
	for name, prepare := range map[string]func(*frame.Conn) error{
		"a spare":  greet,
		"a tenant": bind,
		"a spinning guest": func(c *frame.Conn) error {
			if err := bind(c); err != nil {
				return err
			}
			err := c.Send(frame.TypeStart, 1, sandbox.Spec{Module: sandbox.Input{Blob: "m", Size: int64(len(spin))},
				Seed: make([]byte, 32), Limits: sandbox.Limits{Memory: 1 << 20, Wall: 60_000, Output: 1}})
			if err != nil {
				return err
			}
			f, err := c.Receive()
			if err != nil {
				return err
			}
			var r frame.Read
			if err := f.Into(&r); err != nil {
				return err
			}
			if err := c.Send(frame.TypeData, 1, frame.Data{ID: r.ID, Bytes: []byte(spin)}); err != nil {
				return err
			}
			f, err = c.Receive() // a Usage frame, sent after the guest has run for a second
			if err == nil && f.Type != frame.TypeUsage {
				err = fmt.Errorf("frame %d", f.Type)
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			p, err := sandbox.Reexec(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			c := frame.NewConn(p.Conn)
			if err := prepare(c); err != nil {
				t.Errorf("%v: %s", err, p.Tail())
			}
			c.Close()
			if err := p.Wait(); err != nil {
				t.Errorf("the worker ended with %v: %s", err, p.Tail())
			}
		})
	}
}

// TestStdoutIsRedirectedToStderr checks that a worker's descriptor 1, to which drivers may print, does not lead to
// the frame stream.
func TestStdoutIsRedirectedToStderr(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("reads /proc")
	}
	p, err := sandbox.Reexec(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	c := frame.NewConn(p.Conn)
	if err := c.Send(frame.TypeSetup, 0, frame.Setup{Device: "cpu"}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Receive(); err != nil {
		t.Fatal(err)
	}
	out, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/1", p.ID))
	if said, e := os.Readlink(fmt.Sprintf("/proc/%d/fd/2", p.ID)); err != nil || e != nil || out != said {
		t.Errorf("stdout is %s, want the same as stderr, %s: %v", out, said, errors.Join(err, e))
	}
	c.Close()
	if err := p.Wait(); err != nil {
		t.Error(err, p.Tail())
	}
}

func TestRejectsInvalidSetup(t *testing.T) {
	for name, tc := range map[string]struct {
		send func(c *frame.Conn) error
		want string
	}{
		"a start before setup": {func(c *frame.Conn) error {
			return c.Send(frame.TypeStart, 1, sandbox.Spec{})
		}, "got frame type 4, want 1"},
		"malformed setup": {func(c *frame.Conn) error {
			return c.SendBody(frame.TypeSetup, 0, []byte{0xff})
		}, "malformed"},
		"unknown device": {func(c *frame.Conn) error {
			return c.Send(frame.TypeSetup, 0, frame.Setup{Device: "quantum"})
		}, "quantum"},
	} {
		t.Run(name, func(t *testing.T) {
			p, err := worker.InProcess(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			c := frame.NewConn(p.Conn)
			if err := tc.send(c); err != nil {
				t.Error(err)
			}
			if err := p.Wait(); err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("the worker ended with %v", err)
			}
			c.Close()
		})
	}
}
