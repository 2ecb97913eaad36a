//go:build linux && cgo

package cuda

// #include "driver.h"
import "C"

import (
	"encoding/binary"
	"math"
	"unsafe"

	"idlemesh/gpu/internal/simt"
	"idlemesh/gpu/kernel"
)

// probeCuBLASLocked enables cuBLAS if it is installed and agrees with the built-in GEMM kernel. It is called on the
// first eligible command, because cuBLAS is slow to initialize.
func (b *Backend) probeCuBLASLocked() error {
	b.cuBLASProbed = true
	for _, name := range b.cuBLAS {
		path := C.CString(name)
		why := C.open_cublas(&b.gpu, path)
		C.free(unsafe.Pointer(path))
		if why == nil {
			agrees, err := b.compareLocked()
			b.plan.CuBLAS = agrees
			return err
		}
	}
	return nil
}

// compareLocked reports whether cuBLAS and the built-in kernel agree on transposed, strided, scaled and batched
// GEMMs.
func (b *Backend) compareLocked() (bool, error) {
	const m, n, k, l, ld, words = 33, 17, 50, 2, 70, 1 << 13 // each operand has 8,192 32-bit words
	mem, err := b.allocLocked(4 * 4 * words)
	if err != nil {
		return false, err
	}
	defer b.releaseLocked(&mem)
	at := func(i uint64) uint64 { return mem.addr + 4*words*i }
	test := simt.Plan{GroupSize: simt.LargeGroup, Function: b.compile}
	noise := kernel.Command{Op: kernel.Random, M: 1, N: words, Params: [10]uint32{4: kernel.Normal}}
	for i := range uint64(4) {
		noise.Params[0] = uint32(min(i, 2)) // both outputs start with the same values
		test.Add(&noise, [4]uint64{at(i)})
	}
	c := kernel.Command{Op: kernel.Gemm, M: m, N: n, K: k, L: l,
		Params: [10]uint32{ld, ld, ld, words / 2, words / 2, words / 2, math.Float32bits(0.5), math.Float32bits(2)}}
	for _, c.Flags = range []uint16{0, kernel.TransA, kernel.TransB | kernel.ReLU} {
		for i, other := range []bool{false, true} {
			test.CuBLAS = other
			test.Add(&c, [4]uint64{at(2 + uint64(i)), at(0), at(1)})
		}
	}
	if test.Err != nil {
		return false, test.Err
	}
	got := make([]byte, 2*4*words)
	if err := b.check("test cuBLAS",
		C.run(&b.gpu, (*C.launch)(unsafe.Pointer(&test.Launches[0])), C.size_t(len(test.Launches)))); err != nil {
		return false, err
	}
	if err := b.check("test cuBLAS",
		C.copy_out(&b.gpu, (*C.char)(unsafe.Pointer(&got[0])), C.address(at(2)), C.size_t(len(got)))); err != nil {
		return false, err
	}
	for i := 0; i < 4*words; i += 4 {
		ours, theirs := decodeFloat(got[i:]), decodeFloat(got[4*words+i:])
		if !(math.Abs(ours-theirs) <= 0x1p-18*(math.Abs(ours)+8*k)) {
			return false, nil
		}
	}
	return true, nil
}

func decodeFloat(b []byte) float64 {
	return float64(math.Float32frombits(binary.LittleEndian.Uint32(b)))
}
