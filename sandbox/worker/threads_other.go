//go:build !linux

package worker

// pinToCPUs does nothing, so only GOMAXPROCS limits a worker.
func pinToCPUs(int) error { return nil }
