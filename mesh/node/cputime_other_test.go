//go:build !linux

package node_test

import "time"

// processTime returns zero, because CPU time is measured only on Linux.
func processTime() time.Duration { return 0 }
