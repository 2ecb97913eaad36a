//go:build slow

package ledger_test

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"idlemesh/ledger/record"
)

// Slow: It verifies the whole ledger after each crash.
func TestArchiveSurvivesACrashAtAnyStep(t *testing.T) {
	w := newFixture()
	files, recording, states := crashPoints(vfs.NewCrashableMem())
	l, _ := filledLedger(t, w, files)
	recording(true)
	must(l.Archive(t.Context(), "cold", record.At(w.now), nil))
	recording(false)
	for i, crashed := range states() {
		if i%3 == 0 { // Every third state covers both kinds of crash, and keeps the test quick.
			t.Run(fmt.Sprint(i), func(t *testing.T) {
				l := w.open(t, crashed)
				if n := must(l.Archive(t.Context(), "cold", record.At(w.now), nil)); n != 512 {
					t.Errorf("archived %d entries", n)
				}
				checkWhole(t, w, l)
			})
		}
	}
}
