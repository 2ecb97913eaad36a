package wasmbin

import (
	"slices"
	"testing"
)

// TestJumpThreading checks which jumps through a dispatch become direct branches, and their targets.
func TestJumpThreading(t *testing.T) {
	// This code opens a dispatch loop. Its br_table has targets 0 and 1, and the default target is the loop header.
	const begin = "\x03\x40\x02\x40\x02\x40\x20\x01\x0e\x02\x00\x01\x02\x0b"
	jump := func(to int64, back int) []byte { return cat(i32c(to), "\x21\x01\x0c", back) }
	const no = -1
	for what, tc := range map[string]struct {
		code []byte
		want []int // expected label of each br after rewriting, or -1 if the branch is not redirected
	}{
		"ahead":               {cat(begin, jump(1, 1), "\x0b\x0b"), []int{0}},
		"from within a block": {cat(begin, "\x41\x00\x04\x40", jump(1, 2), "\x0b\x0b\x0b"), []int{1}},
		"behind":              {cat(begin, jump(0, 1), "\x0b\x0b"), []int{no}},
		"to the loop's head":  {cat(begin, jump(2, 1), "\x0b\x0b"), []int{no}},
		"beyond the table":    {cat(begin, jump(-1, 1), "\x0b\x0b"), []int{no}},
		"in the last target":  {cat(begin, "\x0b", jump(1, 0), "\x0b"), []int{no}},
		"past a block's end":  {cat(begin, "\x41\x01\x21\x01\x02\x40\x0b\x0c\x01\x0b\x0b"), []int{no}},
		"by another local":    {cat(begin, "\x41\x01\x21\x02\x0c\x01\x0b\x0b"), []int{no}},
		"elsewhere":           {cat(begin, jump(1, 0), "\x0b\x0b"), []int{no}},
		"into a newer block":  {cat(begin, "\x0b\x02\x40", jump(1, 1), "\x0b\x0b"), []int{no}},
		"after the loop":      {cat(begin, "\x0b\x0b", "\x03\x40", jump(1, 0), "\x0b"), []int{no}},
		"loop with code before the br_table": {
			cat("\x03\x40\x02\x40\x41\x00\x21\x01\x20\x01\x0e\x00\x00\x0b", jump(0, 0), "\x0b"), []int{no},
		},
		"in a later loop": {cat("\x03\x40\x0b", begin, jump(1, 1), "\x0b\x0b"), []int{0}},
	} {
		t.Run(what, func(t *testing.T) {
			wasm := code(cat("\x01\x03\x7f", tc.code, "\x0b"))
			s := scan{info: &scanInfo{start: -1}}
			if err := s.run(wasm, Rules{}); err != nil {
				t.Fatal(err)
			}
			var d dispatch
			var got []int
			newRewriter(&s).walk(0, func(in instr, open int) {
				if x, ok := d.directTarget(in, open); ok {
					got = append(got, int(x))
				} else if in.code == opBr {
					got = append(got, no)
				}
				d.follow(in, open)
			})
			if !slices.Equal(got, tc.want) {
				t.Errorf("branches lead to labels %d, want %d", got, tc.want)
			}
		})
	}
}
