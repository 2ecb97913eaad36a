//go:build unix

package native

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// fenced returns a copy of some bytes next to a page that no one may access: after their end, or else before their
// start. The test calls the second result when it no longer needs the copy.
func fenced(t *testing.T, contents []byte, atEnd bool) ([]byte, func()) {
	page := os.Getpagesize()
	memory, err := unix.Mmap(-1, 0, alignUp(len(contents), page)+2*page, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		t.Fatal(err)
	}
	inner := memory[page : len(memory)-page]
	if err := unix.Mprotect(inner, unix.PROT_READ|unix.PROT_WRITE); err != nil {
		t.Fatal(err)
	}
	if atEnd {
		inner = inner[len(inner)-len(contents):]
	}
	return inner[:copy(inner, contents)], func() { _ = unix.Munmap(memory) }
}
