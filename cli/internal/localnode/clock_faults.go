//go:build faults

package localnode

import (
	"os"
	"strings"
	"time"
)

// Now returns the time of the system clock plus the duration in the file IDLEMESH_CLOCK_OFFSET_FILE, so that a test can
// make one process's clock jump. A missing or empty file means no offset.
func Now() time.Time {
	text, _ := os.ReadFile(os.Getenv("IDLEMESH_CLOCK_OFFSET_FILE"))
	offset, _ := time.ParseDuration(strings.TrimSpace(string(text)))
	return time.Now().Add(offset)
}
