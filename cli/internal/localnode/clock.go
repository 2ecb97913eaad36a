//go:build !faults

package localnode

import "time"

// Now returns the time of the system clock. A build with the tag faults can shift it.
func Now() time.Time { return time.Now() }
