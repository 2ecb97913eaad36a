package tasktest

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"idlemesh/gpu/device/cpu"
)

// CI also runs this test without AVX-512 and under qemu. The tests of the GPU backends compare them with the CPU.
func TestInt8TrainingGivesTheSameBytesOnEveryCPU(t *testing.T) {
	for steps, want := range map[int]string{2: "20de10417dc8e226", 100: "74e7181a43df178e"} {
		result, err := TrainInt8(cpu.New(0), "cpu", steps)
		if got := fmt.Sprintf("%.8x", sha256.Sum256(result)); err != nil || got != want {
			t.Errorf("%d steps %s: digest %s, want %s: %v", steps, cpu.How(), got, want, err)
		}
	}
}
