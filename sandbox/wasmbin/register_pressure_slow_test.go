//go:build slow

package wasmbin

import (
	"testing"
)

// Slow: It compiles many generated modules to machine code.
func TestRegisterPressure(t *testing.T) {
	compiler, interpreter := newHarness(t, false), newHarness(t, true)
	seeds := uint64(1)
	if long() {
		seeds = 4
	}
	for _, prefix := range []int{0, opMisc << 8, opVector << 8} {
		for code := range 256 {
			for seed := range seeds {
				checkRegisterPressure(t, compiler, interpreter, prefix|code, seed)
			}
		}
	}
}
