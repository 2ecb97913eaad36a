//go:build !linux

package sandbox

import "os"

// punchHole does nothing on this system, where the range is freed with the file.
func punchHole(*os.File, int64, int64) {}
