package wasmbin

import (
	"runtime/debug"
	"testing"
)

// TestMain makes garbage collection less frequent. These tests compile thousands of small modules and would otherwise
// spend a third of their time collecting.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	m.Run()
}
