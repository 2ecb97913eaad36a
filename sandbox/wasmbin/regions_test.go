package wasmbin

import "testing"

// TestRegionChargesAreExact runs loops with awkward control flow and compares their fuel with a per-instruction
// count. Local 0 counts the iterations.
func TestRegionChargesAreExact(t *testing.T) {
	const (
		work  = "\x41\x01\x45\x1a"             // costs 1
		next  = "\x20\x00\x41\x01\x6a\x22\x00" // increments and pushes the iteration count
		third = next + "\x41\x03\x70"          // 0, 1, 2, 0…
		leave = "\x20\x00\x41\x14\x4b\x0d"     // exits after twenty iterations with a br_if; the test appends the label
	)
	b := newHarness(t, false)
	b.slice = 3
	for what, body := range map[string]string{
		"two br_tables at the head": "\x02\x40\x03\x40\x02\x40\x02\x40" + third + "\x0e\x02\x00\x01\x00\x0b" + work +
			"\x20\x00\x41\x02\x70\x0e\x01\x00\x01\x0b" +
			work + work + leave + "\x01\x0c\x00\x0b\x0b",
		"a br_table to its own loop": "\x02\x40\x03\x40\x02\x40" + leave + "\x02" + third +
			"\x0e\x02\x01\x00\x01\x0b" + work + "\x0c\x00\x0b\x0b",
		"br_tables to two loops": "\x02\x40\x03\x40" + work + "\x03\x40" + leave + "\x02" + third +
			"\x0e\x02\x00\x01\x00\x0b\x0b\x0b",
		"br_if to both of two loops": "\x02\x40\x03\x40" + work + "\x03\x40" + leave + "\x02" + third + "\x0d\x00" +
			work + next + "\x0d\x01\x0b\x0b\x0b",
		"from an if to the loop": "\x02\x40\x03\x40" + leave + "\x01" + third + "\x04\x40" + work +
			"\x0c\x01\x05" + work + work + "\x0b" + work + "\x0c\x00\x0b\x0b",
		"out of two ifs": "\x02\x40\x03\x40\x02\x40" + leave + "\x02" + third + "\x04\x40" + next +
			"\x41\x01\x71\x04\x40\x0c\x02\x0b" + work + "\x0b" + work + "\x0b" + "\x0c\x00\x0b\x0b",
		"a long if": "\x02\x40\x03\x40" + leave + "\x01" + third + "\x04\x40" +
			string(times(maxOwed, work)) + "\x05" + work + "\x0b\x0c\x00\x0b\x0b",
		"a call in one branch": "\x02\x40\x03\x40" + leave + "\x01" + third + "\x04\x40" + work +
			"\x10\x02\x05" + work + "\x0b" + work + "\x0c\x00\x0b\x0b",
	} {
		wasm := command(0, cat("\x01\x01\x7f", body, "\x0b"), []byte("\x00\x20\x00\x0b"), does(work))
		got, want := b.run(t, rewrite(t, wasm)), b.run(t, countEach(t, wasm))
		if got.fuel != want.fuel || got.err != want.err || got.exit != 0 || want.fuel < 100 {
			t.Errorf("%s: it used %+v, want %+v", what, got, want)
		}
	}
}
