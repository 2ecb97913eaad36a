package ndarray

import (
	"unsafe"

	"idlemesh/gpu/kernel"
)

const (
	// lanes is the number of elements that a primitive in assembly takes at a time, and that of a lane sum.
	lanes = 16
	// blockLen is the most elements in a register.
	blockLen = 1024

	// A worker's memory holds its registers, and then its slots of one group of lanes each.
	registerCount = 2*kernel.MaxStack + 1 + temporaries
	registerSize  = 8*blockLen + 4*cacheLine // The padding puts equal positions of registers in different cache sets.
	slotCount     = 2*kernel.MaxStack + kernel.MaxProgram
	slotSize      = 8 * lanes
	workerMemory  = registerCount*registerSize + slotCount*slotSize
)

// A vector is an operand of a primitive. Its element i is at the position i&mask.
//
// A primitive in assembly rounds the number of elements up to a multiple of lanes, so the memory must have room for
// those. A result may be in the place of an operand with the same element size and mask.
type vector struct {
	start unsafe.Pointer
	mask  int
}

func whole(b []byte) vector { return vector{unsafe.Pointer(unsafe.SliceData(b)), -1} }

func vectorOf[T any](v []T) vector { return whole(bytesOf(v)) }

// repeating returns the vector that repeats one group of lanes.
func repeating(b []byte) vector { return vector{unsafe.Pointer(unsafe.SliceData(b)), lanes - 1} }

func (v vector) repeats() bool { return v.mask >= 0 }

func (v vector) bytes(n int) []byte { return unsafe.Slice((*byte)(v.start), n) }

func (v vector) skip(bytes int) vector { return vector{unsafe.Add(v.start, bytes), v.mask} }

func element[T any](v vector, i int) *T {
	return (*T)(unsafe.Add(v.start, uintptr(i&v.mask)*unsafe.Sizeof(*new(T))))
}

// An arguments value is the only parameter of a primitive. The assembly depends on its layout.
type arguments struct {
	n            int
	dst, a, b, c vector
	ahead        prefetch
}

// A prefetch is memory that the assembly asks for while it computes, so that the cache misses of a later step overlap
// with arithmetic. The address need not be valid.
type prefetch struct {
	address uintptr
	step    int // for each group of lanes
}

// A primitive computes n elements of dst from those of a, b and c. The assembly gets its arguments as words.
type primitive func(*[11]int)

func (w *worker) run(p primitive, n int, dst, a, b, c vector) {
	args := &w.arguments
	args.n, args.dst, args.a, args.b, args.c = n, dst, a, b, c
	if args.ahead.step == 0 { // An address without a page would cost a walk of the page table each time.
		args.ahead.address = uintptr(dst.start)
	}
	p((*[11]int)(unsafe.Pointer(args)))
	args.ahead.step = 0
}

func (w *worker) run1(p primitive, n int, dst, a vector) { w.run(p, n, dst, a, a, a) }

func (w *worker) run2(p primitive, n int, dst, a, b vector) { w.run(p, n, dst, a, b, b) }

// runExactly is run for operands that have no room for more than n elements of the given size.
func (w *worker) runExactly(p, plain primitive, n, size int, dst, a, b, c vector) {
	head := n &^ (lanes - 1)
	if head > 0 {
		w.run(p, head, dst, a, b, c)
	}
	if head < n {
		rest := func(v vector) vector { return v.skip(head & v.mask * size) }
		w.run(plain, n-head, rest(dst), rest(a), rest(b), rest(c))
	}
}

func (w *worker) register(i int) []byte { return w.memory[i*registerSize:][:registerSize] }

func (w *worker) slot(i int) []byte {
	return w.memory[registerCount*registerSize+i*slotSize:][:slotSize]
}

// fill makes a slot repeat a value of 4 or 8 bytes.
func fill(slot []byte, size int, bits uint64) vector {
	if size == 4 {
		bits = bits<<32 | uint64(uint32(bits))
	}
	quad := [4]uint64{bits, bits, bits, bits}
	*(*[4][4]uint64)(unsafe.Pointer((*[slotSize]byte)(slot))) = [4][4]uint64{quad, quad, quad, quad}
	return repeating(slot)
}

// constant returns a vector that repeats x.
func constant[T float64 | uint64](x T) vector {
	return fill(make([]byte, slotSize), 8, *(*uint64)(unsafe.Pointer(&x)))
}
