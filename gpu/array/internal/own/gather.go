package own

// The kernels in this file only move elements, so one serves all types of a width.

// gather returns the element at a position of the concatenation of two slices, or zero for a position outside them.
func gather[T integer](position int32, first, second []T) T {
	i := int(position)
	switch {
	case i < 0 || i >= len(first)+len(second):
		return 0
	case i < len(first):
		return first[i]
	}
	return second[i-len(first)]
}

//idlemesh:kernel
func Gather32(position int32, first, second []uint32) uint32 { return gather(position, first, second) }

//idlemesh:kernel
func Gather64(position int32, first, second []uint64) uint64 { return gather(position, first, second) }

func choose[T integer](mask float32, yes, no T) T {
	if mask != 0 {
		return yes
	}
	return no
}

//idlemesh:kernel
func Select32(mask float32, yes, no uint32) uint32 { return choose(mask, yes, no) }

//idlemesh:kernel
func Select64(mask float32, yes, no uint64) uint64 { return choose(mask, yes, no) }
