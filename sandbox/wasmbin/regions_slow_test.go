//go:build slow

package wasmbin

import (
	"testing"
)

// TestTrapOwesLittle checks that, when a guest traps, at most maxOwed of the fuel that it used is left uncharged. The
// test uses the worst case: short code between branches, a thousand calls deep.
//
// Slow: it compiles two modules for each distance.
func TestTrapOwesLittle(t *testing.T) {
	const trap = "\x41\x7f\x28\x00\x00\x1a" // an out-of-bounds load
	b := newHarness(t, false)
	short := func(n int) []byte {
		return cat("\x20\x00\x04\x40", times(n, "\x41\x01\x45\x1a"), "\x05", times(n, "\x41\x01\x45\x1a"), "\x0b")
	}
	for n := range maxOwed {
		deep := cat("\x00", short(n), "\x20\x00\x45\x04\x40", trap, "\x0b", short(n),
			"\x20\x00\x41\x01\x6b\x10\x01\x04\x40\x0b\x41\x00\x0b")
		wasm := command(0, does(i32c(1000), "\x10\x01\x1a"), deep)
		got, all := b.run(t, rewrite(t, wasm)), b.run(t, countEach(t, wasm))
		if got.err == "" || all.fuel-got.fuel > maxOwed {
			t.Errorf("%d units between branches: it used %d fuel for %d (%s)", n, got.fuel, all.fuel, got.err)
		}
	}
}
