//go:build !linux

package worker

// Attack does nothing on platforms without confinement.
func Attack([]string) (bool, error) { return false, nil }
