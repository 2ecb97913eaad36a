//go:build !(linux && cgo) && !windows

package nvml

import "errors"

// maxPID is never consulted in this build.
const maxPID = 0

func loadDriver(string) (driver, error) {
	return nil, errors.New("NVML requires Windows, or a Linux build with cgo")
}
