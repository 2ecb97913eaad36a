//go:build unix

package worker

import (
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestDupPollable starts from a blocking pipe, like the stdin that a process inherits, and checks that the duplicate
// uses the poller.
func TestDupPollable(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	fd, err := unix.Dup(int(r.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	blocking := os.NewFile(uintptr(fd), "blocking")
	defer blocking.Close()
	if blocking.SetReadDeadline(time.Now()) == nil {
		t.Fatal("the pipe does not block")
	}
	p, err := dupPollable(blocking)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if err := p.SetReadDeadline(time.Now()); err != nil { // only files in the poller support deadlines
		t.Error(err)
	}
}
