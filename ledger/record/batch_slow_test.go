//go:build slow

package record

import (
	"testing"
)

// TestOpenEntriesRejectsOnlyCorruptEntry corrupts every third byte of each entry in turn and places it between two
// valid entries. Only the corrupt entry may be rejected.
//
// Slow: This campaign verifies a batch of signatures for each corrupted byte.
func TestOpenEntriesRejectsOnlyCorruptEntry(t *testing.T) {
	raws := allKinds(t)
	for i := range raws {
		for at := 0; at < len(raws[i]); at += 3 {
			bad := []Raw{raws[0], append(Raw(nil), raws[i]...), raws[2]}
			bad[1][at] ^= 0x10
			_, errs := OpenEntries(bad, true)
			for n, err := range errs {
				if (err != nil) != (n == 1) {
					t.Fatalf("byte %d of entry %d flipped: entry %d: %v", at, i, n, err)
				}
			}
		}
	}
}
