package cuda

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"
	"unsafe"

	"idlemesh/gpu/device/internal/dl"
	"idlemesh/gpu/kernel"
)

// A cuBLAS runs dense Gemm commands with NVIDIA's library, which is not part of the driver. Its bits differ between
// GPUs, so it is only the peer in benchmarks.
type cuBLAS struct {
	*Backend
	create, destroy, setStream, sgemm dl.Func

	handle uintptr
}

// CuBLASRate returns the FLOP per second with which cuBLAS multiplies square matrices of type F32 or BF16. It returns
// zero if the library is not installed, or the GPU lacks the type.
func (b *Backend) CuBLASRate(t kernel.DType, side uint32) (uint64, error) {
	c := cuBLAS{Backend: b}
	if !c.load() {
		return 0, nil
	}
	size := 4 * uint64(side) * uint64(side)
	matrices, err := b.Alloc(3 * size)
	if err != nil {
		return 0, err
	}
	defer b.Free(matrices)
	gemm := kernel.Command{
		Op: kernel.Gemm, M: side, N: side, K: side, Dst: kernel.Operand{Buffer: matrices},
		A: kernel.Operand{Buffer: matrices, Offset: size, Type: t},
		B: kernel.Operand{Buffer: matrices, Offset: 2 * size, Type: t},
	}
	if err := b.Launch(nil, randomInputs(gemm)); err != nil {
		return 0, err
	}
	r := b.gpu.enter()
	defer b.gpu.leave()
	r.then(c.create, uintptr(unsafe.Pointer(&c.handle)))
	if r == success {
		defer call(c.destroy, c.handle)
	}
	r.then(c.setStream, c.handle, b.gpu.stream)
	if r != success {
		return 0, fmt.Errorf("start cuBLAS: status %d", r)
	}
	took, err := c.medianTime(gemm)
	if errors.Is(err, errors.ErrUnsupported) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	return uint64(2 * math.Pow(float64(side), 3) / took.Seconds()), nil
}

// randomInputs returns commands that give a square Gemm normally distributed inputs, by way of its output. A GPU
// multiplies zeros faster than real data.
func randomInputs(gemm kernel.Command) (cmds []kernel.Command) {
	for seed, input := range []kernel.Operand{gemm.A, gemm.B} {
		convert := kernel.Command{Op: kernel.Cast, M: gemm.M, N: gemm.N, Dst: input, A: gemm.Dst}
		if input.Type == kernel.F32 {
			convert.Op = kernel.Copy
		}
		cmds = append(cmds, kernel.Command{
			Op: kernel.Random, M: gemm.M, N: gemm.N, Dst: gemm.Dst,
			Params: [10]uint32{kernel.RNGSeed: uint32(seed), kernel.RandomDistribution: kernel.Normal},
		}, convert)
	}
	return cmds
}

// medianTime returns the median time of one product. A first round is not counted, because it loads the kernel.
func (c *cuBLAS) medianTime(gemm kernel.Command) (time.Duration, error) {
	const rounds, launches = 5, 10
	times := make([]time.Duration, 1+rounds)
	for i := range times {
		began := time.Now()
		took, err := c.timeLaunches(gemm, launches)
		if err != nil {
			return 0, err
		}
		times[i] = max(cmp.Or(took, time.Since(began))/launches, 1)
	}
	slices.Sort(times[1:])
	return times[1+rounds/2], nil
}

func (c *cuBLAS) load() bool {
	for _, name := range c.cuBLASNames {
		library, err := dl.Open(name)
		if err == nil && library.Require([]dl.Symbol{
			{Name: "cublasCreate_v2", Func: &c.create},
			{Name: "cublasDestroy_v2", Func: &c.destroy},
			{Name: "cublasSetStream_v2", Func: &c.setStream},
			{Name: "cublasSgemmEx", Func: &c.sgemm},
		}) == nil {
			return true
		}
	}
	return false
}

// timeLaunches repeats a product of square matrices, and returns the total device time, or zero if that is unknown.
func (c *cuBLAS) timeLaunches(gemm kernel.Command, times int) (time.Duration, error) {
	const real32F, real16BF = 0, 14             // These are values of cudaDataType.
	const archMismatch, unsupportedType = 8, 15 // These are values of cublasStatus_t.
	inputs, side := uintptr(real32F), uintptr(gemm.M)
	if gemm.A.Type == kernel.BF16 {
		inputs = real16BF
	}
	alpha, beta := float32(1), float32(0)
	var status result
	c.mu.Lock()
	at := c.addressesLocked(&gemm)
	wait, err := c.timedLocked(func() result {
		for range times {
			status.then(c.sgemm, c.handle, 0, 0, side, side, side, uintptr(unsafe.Pointer(&alpha)),
				uintptr(at[2]), inputs, side, uintptr(at[1]), inputs, side,
				uintptr(unsafe.Pointer(&beta)), uintptr(at[0]), real32F, side)
		}
		return success
	})
	c.mu.Unlock()
	if err != nil {
		return 0, err
	}
	took, err := wait()
	switch status {
	case success:
		return took, err
	case archMismatch, unsupportedType:
		return 0, errors.ErrUnsupported
	}
	return 0, fmt.Errorf("cuBLAS: status %d", status)
}
