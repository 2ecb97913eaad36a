// Package ndarray runs the array kernels, which kernel.ArraySpecs specifies, on the CPU.
//
// Most kernels are written once for all types, in terms of primitives. A primitive applies one operation to a block of
// elements that fits in the L1 cache. Each has a definition in plain Go, and the common ones also have one in AVX2.
// Results have the same bits with both, and for any number of threads.
//
// The caller must validate commands first. A Runner is not safe for concurrent use.
package ndarray

import (
	"sync"
	"unsafe"

	"idlemesh/gpu/kernel"
)

// A Host lends its threads and its functions of float32.
type Host interface {
	// Parallel calls do for each block below n, and waits. It may skip blocks if the launch is stopped.
	Parallel(n int, do func(block int))
	// Unary applies a function of the kernel unary.
	Unary(f kernel.Function, dst, a []float32)
}

// A Shared holds what the runners of one backend share. The zero value is ready, and safe for concurrent use.
type Shared struct {
	workers sync.Pool
	roots   rootCache
}

// A Runner runs one command at a time.
type Runner struct {
	Host    Host
	Shared  *Shared
	Threads int
	SIMD    bool // The CPU has the instructions of this architecture's assembly, if there is any.

	c *kernel.Command
	// These hold the operands Dst, A, B and C, each up to the end of its buffer.
	dst, a, b, d []byte
	mapping      mapping
}

// Run runs a command on its operands Dst, A, B and C.
func (r *Runner) Run(c *kernel.Command, dst, a, b, d []byte) {
	r.c, r.dst, r.a, r.b, r.d = c, dst, a, b, d
	switch c.Op {
	case kernel.ArrayMap:
		r.runMap()
	case kernel.ArrayReduce:
		r.reduce()
	case kernel.ArrayScan:
		r.scan()
	case kernel.ArraySort:
		r.sort()
	case kernel.ArraySearch:
		r.search()
	case kernel.ArrayGather:
		r.gather()
	case kernel.ArrayScatter:
		r.scatter()
	case kernel.ArrayGemm:
		r.gemm()
	case kernel.ArrayCorrelate:
		r.correlate()
	case kernel.ArrayFFT:
		r.fft()
	case kernel.ArrayUntangle:
		r.untangle()
	case kernel.ArrayCholesky:
		r.cholesky()
	case kernel.ArraySolve:
		r.solve()
	case kernel.ArrayLU:
		r.lu()
	case kernel.ArrayQR:
		r.qr()
	case kernel.ArrayJacobi:
		r.jacobi()
	}
	r.c, r.dst, r.a, r.b, r.d, r.mapping.operands = nil, nil, nil, nil, nil, [4]view{}
}

// sizes returns M, N, K and L.
func (r *Runner) sizes() (m, n, k, l int) { return int(r.c.M), int(r.c.N), int(r.c.K), int(r.c.L) }

// grain is the approximate number of simple operations in one block of parallel work.
const grain = 1 << 15

// inRanges divides n items of the given cost among the threads.
func (r *Runner) inRanges(n, cost int, do func(w *worker, lo, hi int)) {
	size := max(1, grain/max(cost, 1))
	r.Host.Parallel(ceilDiv(n, size), func(block int) {
		w := r.getWorker()
		do(w, block*size, min(n, (block+1)*size))
		r.putWorker(w)
	})
}

// A worker holds one thread's registers and buffers.
type worker struct {
	*primitives
	host       Host
	arguments  arguments
	untangling untangling
	memory     []byte
	// buffers hold packed matrices, tiles and keys.
	buffers [4][]byte
}

func (r *Runner) getWorker() *worker {
	w, _ := r.Shared.workers.Get().(*worker)
	if w == nil {
		w = &worker{memory: alignedBytes(workerMemory)}
	}
	w.host, w.primitives = r.Host, plainPrimitives()
	if r.SIMD {
		w.primitives = simdPrimitives()
	}
	return w
}

// maxKeptBuffer is the size above which a worker's buffer is left to the garbage collector.
const maxKeptBuffer = 32 << 20

func (r *Runner) putWorker(w *worker) {
	w.host, w.arguments, w.untangling = nil, arguments{}, untangling{}
	for i, b := range w.buffers {
		if len(b) > maxKeptBuffer {
			w.buffers[i] = nil
		}
	}
	r.Shared.workers.Put(w)
}

// buffer returns n elements of one of a worker's buffers. Their values are unspecified.
func buffer[T any](w *worker, i, n int) []T {
	if size := n * sizeOf[T](); size > len(w.buffers[i]) {
		w.buffers[i] = alignedBytes(size)
	}
	return as[T](w.buffers[i])[:n]
}

const cacheLine = 64

func alignedBytes(n int) []byte {
	b := make([]byte, n+cacheLine)
	skip := -uintptr(unsafe.Pointer(&b[0])) % cacheLine
	return b[skip:][:n]
}

func sizeOf[T any]() int { return int(unsafe.Sizeof(*new(T))) }

// as reinterprets bytes as elements. The ABI and all supported platforms are little-endian.
func as[T any](b []byte) []T {
	return unsafe.Slice((*T)(unsafe.Pointer(unsafe.SliceData(b))), len(b)/sizeOf[T]())
}

func bytesOf[T any](v []T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(v))), len(v)*sizeOf[T]())
}

func ceilDiv(n, size int) int { return (n + size - 1) / size }

func roundUp(n, size int) int { return ceilDiv(n, size) * size }
