//go:build !wasip1

package guest

import "unsafe"

func progress(uint64, uint64, unsafe.Pointer, uint32) {}
func log(Level, unsafe.Pointer, uint32)               {}
func metric(unsafe.Pointer, uint32, float64)          {}
func checkpoint(unsafe.Pointer, uint32)               {}
func restore(unsafe.Pointer, uint32) uint32           { return 0 }
func preemptNotice() int64                            { return -1 }
func nextRequest(unsafe.Pointer, uint32) int32        { return -1 }
func respond(unsafe.Pointer, uint32)                  {}
