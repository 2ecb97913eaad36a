package sandbox_test

import (
	"testing"

	"idlemesh/sandbox"
)

// Stored transcripts and snapshots hold this string, so an upgrade of a library must not change it.
func TestVersionsAreThoseOfStoredData(t *testing.T) {
	const stored = "wazero 1.12.0, rewriter 8, wasi 2"
	if got := sandbox.Versions(); got != stored {
		t.Errorf("Versions() = %q, want %q", got, stored)
	}
}
