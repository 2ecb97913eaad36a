package engine

import (
	"bytes"
	"context"
	"io"
	"testing"

	"idlemesh/sandbox"
)

// A smallModuleHost serves the same small test module for every blob name.
type smallModuleHost struct{ sandbox.Host }

func (smallModuleHost) Open(string) (io.ReaderAt, error) { return bytes.NewReader(small), nil }

// small is a module with three empty functions, enough to use several compiler threads.
var small = []byte("\x00asm\x01\x00\x00\x00\x01\x04\x01\x60\x00\x00\x03\x04\x03\x00\x00\x00" +
	"\x07\x0a\x01\x06_start\x00\x00\x0a\x0a\x03\x02\x00\x0b\x02\x00\x0b\x02\x00\x0b")

// TestCompileStopped checks that a cancelled compilation is reported as Cancelled, not as BadModule.
func TestCompileStopped(t *testing.T) {
	e, err := New(t.Context(), Config{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close(t.Context())
	in := sandbox.Input{Blob: "small", Size: int64(len(small))}
	stopped, stop := context.WithCancel(t.Context())
	stop()
	if got := e.Compile(stopped, in, smallModuleHost{}); got.End != sandbox.Cancelled {
		t.Errorf("stopped: %v, %s; want cancelled", got.End, got.Error)
	}
	if got := e.Compile(t.Context(), in, smallModuleHost{}); got.End != sandbox.Exited {
		t.Errorf("%v, %s; want exited", got.End, got.Error)
	}
}
