package engine

import (
	"fmt"
	"sync/atomic"

	"github.com/tetratelabs/wazero/experimental"
)

const page = 64 << 10

// A memory is a run's linear memory. Where the platform allows, it is mapped outside the Go heap, so growing it needs
// no copy, and growth fails cleanly when the process is at its memory limit.
type memory struct {
	limit      uint64 // bytes
	region     region
	size       atomic.Uint64
	begun      bool   // the initial allocation has succeeded
	failedSize uint64 // size of the last failed grow, or zero
	// The refused function is called when the system refuses a grow that is within the limit. It may be nil.
	refused func()
}

// An initialError reports that a module's initial memory could not be allocated. It is passed as a panic because
// wazero's allocator interface cannot return that error.
type initialError struct{ want, limit uint64 }

func (e initialError) Error() string {
	if e.want <= e.limit {
		return fmt.Sprintf("the module needs %d bytes of initial memory, which the worker process cannot allocate",
			e.want)
	}
	return fmt.Sprintf("the module starts with %d bytes of memory, the limit is %d", e.want, e.limit)
}

// Allocate implements experimental.MemoryAllocator.
func (m *memory) Allocate(_, most uint64) experimental.LinearMemory {
	m.region = reserve(min(most, m.limit) &^ (page - 1))
	return m
}

// Reallocate implements experimental.LinearMemory.
func (m *memory) Reallocate(size uint64) []byte {
	var b []byte
	if size <= m.limit {
		b = m.region.grow(size)
	}
	switch {
	case b == nil && !m.begun:
		panic(initialError{size, m.limit})
	case b == nil:
		m.failedSize = size
		if size <= m.limit && m.refused != nil {
			m.refused()
		}
	default:
		m.begun = true
		m.size.Store(size)
	}
	return b
}

// Free implements experimental.LinearMemory and does nothing. The run frees its memory itself, because wazero does
// not call Free after a failed instantiation.
func (m *memory) Free() {}

// held returns the memory size in bytes. It is safe to call from any goroutine.
func (m *memory) held() uint64 { return m.size.Load() }

// growError explains why the memory could not grow.
func (m *memory) growError() string {
	if m.failedSize <= m.limit {
		return fmt.Sprintf("the worker process cannot grow the module's memory to %d bytes", m.failedSize)
	}
	return fmt.Sprintf("the memory limit of %d bytes was reached", m.limit)
}
