//go:build !linux

package cpu

func allocate(words uint64) ([]uint32, error) { return make([]uint32, words), nil }

func release(words []uint32) { clear(words) }
