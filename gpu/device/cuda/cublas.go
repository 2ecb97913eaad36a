package cuda

import (
	"errors"
	"fmt"
	"math"
	"time"
	"unsafe"

	"idlemesh/gpu/device/internal/dl"
	"idlemesh/gpu/internal/selftest"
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
// zero if the library is not installed, or the GPU lacks the type. The backend must have a buffer.
func (b *Backend) CuBLASRate(t kernel.DType, side uint32) (uint64, error) {
	c := cuBLAS{Backend: b}
	if !c.load() {
		return 0, nil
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
	gemm := kernel.Command{Op: kernel.Gemm, M: side, N: side, K: side}
	gemm.A.Type, gemm.B.Type = t, t
	_, took, err := selftest.NewCase("cuBLAS", selftest.Ordinary, gemm).Time(&c)
	if errors.Is(err, errors.ErrUnsupported) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	return uint64(2 * math.Pow(float64(side), 3) / took.Seconds()), nil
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

// TimeLaunches implements selftest.Timer for one command with square matrices.
func (c *cuBLAS) TimeLaunches(cmds []kernel.Command, times int) (time.Duration, error) {
	const real32F, real16BF = 0, 14             // These are values of cudaDataType.
	const archMismatch, unsupportedType = 8, 15 // These are values of cublasStatus_t.
	inputs, side := uintptr(real32F), uintptr(cmds[0].M)
	if cmds[0].A.Type == kernel.BF16 {
		inputs = real16BF
	}
	alpha, beta := float32(1), float32(0)
	var status result
	c.mu.Lock()
	at := c.addressesLocked(&cmds[0])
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
