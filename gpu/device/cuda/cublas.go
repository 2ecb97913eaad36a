package cuda

import (
	"cmp"
	"math"
	"unsafe"

	"idlemesh/gpu/device/internal/dl"
	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/kernel"
)

// A cuBLAS is the optional cuBLAS library, which is not part of the driver.
type cuBLAS struct {
	create, destroy, setStream, sgemmStridedBatched dl.Func

	handle uintptr // zero if cuBLAS is not in use
}

// cuBLASAllocFailed is CUBLAS_STATUS_ALLOC_FAILED.
const cuBLASAllocFailed = 3

// openCuBLAS loads and initializes the named library, and reports whether it can be used.
func (d *device) openCuBLAS(name string) bool {
	c := &d.cuBLAS
	library, err := dl.Open(name)
	if err != nil || library.Require([]dl.Symbol{
		{Name: "cublasCreate_v2", Func: &c.create},
		{Name: "cublasDestroy_v2", Func: &c.destroy},
		{Name: "cublasSetStream_v2", Func: &c.setStream},
		{Name: "cublasSgemmStridedBatched", Func: &c.sgemmStridedBatched},
	}) != nil {
		return false
	}
	r := d.enter()
	defer d.leave()
	r.then(c.create, uintptr(unsafe.Pointer(&c.handle)))
	r.then(c.setStream, c.handle, d.stream)
	if r != success {
		c.close()
	}
	return r == success
}

// close destroys the handle, if there is one. The context must be current.
func (c *cuBLAS) close() {
	if c.handle != 0 {
		call(c.destroy, c.handle)
	}
	c.handle = 0
}

// gemm enqueues alpha·A·B + beta·Dst as Dstᵀ = Bᵀ·Aᵀ, because cuBLAS is column-major. The context must be current.
func (c *cuBLAS) gemm(l *simt.Launch) result {
	if c.handle == 0 {
		return unknownError
	}
	x := &l.Args
	var transA, transB uintptr
	lda, ldb := x.K, x.N
	if x.Flags&uint32(kernel.TransA) != 0 {
		transA, lda = 1, x.M
	}
	if x.Flags&uint32(kernel.TransB) != 0 {
		transB, ldb = 1, x.K
	}
	p := &x.Params
	alpha, beta := cmp.Or(p[kernel.GemmAlpha], math.Float32bits(1)), p[kernel.GemmBeta]
	dstStride := uint64(x.Q[1])<<32 | uint64(x.Q[0])
	switch call(c.sgemmStridedBatched, c.handle, transB, transA, uintptr(x.N), uintptr(x.M), uintptr(x.K),
		uintptr(unsafe.Pointer(&alpha)),
		uintptr(l.Addrs[2]), uintptr(cmp.Or(p[kernel.GemmLeadB], ldb)), uintptr(p[kernel.GemmBatchB]),
		uintptr(l.Addrs[1]), uintptr(cmp.Or(p[kernel.GemmLeadA], lda)), uintptr(p[kernel.GemmBatchA]),
		uintptr(unsafe.Pointer(&beta)),
		uintptr(l.Addrs[0]), uintptr(cmp.Or(p[kernel.GemmLeadDst], x.N)), uintptr(dstStride), uintptr(max(x.L, 1))) {
	case success:
		return success
	case cuBLASAllocFailed:
		return outOfMemory
	}
	return unknownError
}
