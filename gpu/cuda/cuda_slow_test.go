//go:build slow && linux && cgo

package cuda_test

import (
	"bytes"
	"errors"
	"testing"

	"idlemesh/gpu/kernel"
)

// TestNewerTarget checks that kernels are retargeted to sm_75 if the driver no longer supports sm_70.
//
// Slow: PoCL compiles the kernels again for another target.
func TestNewerTarget(t *testing.T) {
	b := openGPU(t, noSM70GPU)
	h, err := b.Alloc(8)
	if err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 8)
	if err := errors.Join(b.Launch(nil, []kernel.Command{fill(h, 2, 0x07070707)}), b.Read(h, 0, got)); err != nil ||
		!bytes.Equal(got, bytes.Repeat([]byte{7}, 8)) {
		t.Errorf("a fill gives % x, %v", got, err)
	}
}
