//go:build !race && linux

package picture

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// TestBadImagesAreRefusedUnderAMemoryCap repeats two tests in a child process, which the kernel lets grow by less
// than the pixels of the smallest bomb would take.
func TestBadImagesAreRefusedUnderAMemoryCap(t *testing.T) {
	const memoryCap, childEnv = 4 * MaxPixels, "IDLEMESH_TEST_MEMORY_CAP"
	if os.Getenv(childEnv) == "" {
		child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		// Thread stacks and malloc arenas count against the limit, so their number must not depend on the machine.
		child.Env = append(os.Environ(), childEnv+"=1", "GOGC=50", "GOMAXPROCS=1")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v: %.500s", err, out)
		}
		return
	}
	limit := dataSize(t) + memoryCap
	if err := syscall.Setrlimit(syscall.RLIMIT_DATA, &syscall.Rlimit{Cur: limit, Max: limit}); err != nil {
		t.Fatal(err)
	}
	TestTruncatedFileIsRefusedUnlessItHasAllPixels(t)
	TestBombsAreRefusedWithinAMegabyte(t)
}

// dataSize returns the bytes that already count against RLIMIT_DATA.
func dataSize(t *testing.T) uint64 {
	status, err := os.ReadFile("/proc/self/status")
	_, field, _ := strings.Cut(string(status), "VmData:")
	var kib uint64
	if _, errScan := fmt.Sscan(field, &kib); err != nil || errScan != nil {
		t.Fatal(err, errScan)
	}
	return kib << 10
}
