package sandbox_test

import (
	"io"
	"testing"

	"idlemesh/sandbox"
)

// A worker that checks a device exits right after its result, which the agent may not have read by then.
func TestOutputOfAWorkerIsReadableAfterItsExit(t *testing.T) {
	p, err := sandbox.Reexec(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer p.Conn.Close()
	if err := p.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = p.Wait() // The error is that of the kill.
	if _, err := io.ReadAll(p.Conn); err != nil {
		t.Error(err)
	}
}
