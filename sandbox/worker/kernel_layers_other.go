//go:build !linux

package worker

// MissingInKernel returns nil, because only Linux has sandbox layers that a kernel may lack.
func MissingInKernel() []string { return nil }
