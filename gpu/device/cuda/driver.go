package cuda

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"unsafe"

	"idlemesh/gpu/device/internal/dl"
)

// A result is a CUresult. The constants in this file are from NVIDIA's cuda.h.
type result int32

const (
	success           result = 0
	outOfMemory       result = 2 // the only driver error that is treated as recoverable
	deviceUnavailable result = 46
	invalidContext    result = 201
	notSupported      result = 801
	unknownError      result = 999
)

const (
	attributeMultiprocessors          = 16
	attributeHasWatchdog              = 17
	attributeComputeMode              = 20
	attributeTCCDriver                = 35
	attributeThreadsPerMultiprocessor = 39
	attributeCapabilityMajor          = 75
	attributeCapabilityMinor          = 76

	computeModeExclusiveProcess = 3

	functionLocalSize = 3
	limitStackSize    = 0

	streamNonBlocking = 1 // The stream does not synchronize with the default stream.
	eventBlockingSync = 1 // A waiting thread sleeps.
	eventNoTiming     = 2

	jitErrorLog          = 5
	jitErrorLogSize      = 6
	jitOptimizationLevel = 7
)

// An optimization is the level at which the driver compiles PTX.
type optimization uintptr

const (
	unoptimized optimization = 0
	optimized   optimization = 4
)

// A driver holds the addresses of the CUDA driver API's functions.
type driver struct {
	init, driverGetVersion, getErrorString                   dl.Func
	deviceGetCount, deviceGet, deviceGetName                 dl.Func
	deviceTotalMem, deviceGetAttribute                       dl.Func
	primaryCtxRetain, primaryCtxRelease, ctxSetCurrent       dl.Func
	moduleLoadDataEx, moduleGetFunction, launchKernel        dl.Func
	memAlloc, memFree, memHostAlloc, memFreeHost             dl.Func
	memsetD8Async, memcpyHtoDAsync, memcpyDtoHAsync          dl.Func
	streamCreate, streamDestroy                              dl.Func
	eventCreate, eventDestroy, eventRecord, eventSynchronize dl.Func

	graphs graphCache

	deviceGetUUID, memGetInfo, eventElapsedTime, streamQuery, moduleUnload dl.Func // optional
	funcGetAttribute, ctxSetLimit                                          dl.Func // optional
}

// required lists the functions that every supported driver has. One that a driver may lack is bound with
// dl.Library.Optional in loadDriver instead, and calling it then returns notSupported.
func (d *driver) required() []dl.Symbol {
	return []dl.Symbol{
		{Name: "cuInit", Func: &d.init},
		{Name: "cuDriverGetVersion", Func: &d.driverGetVersion},
		{Name: "cuGetErrorString", Func: &d.getErrorString},
		{Name: "cuDeviceGetCount", Func: &d.deviceGetCount},
		{Name: "cuDeviceGet", Func: &d.deviceGet},
		{Name: "cuDeviceGetName", Func: &d.deviceGetName},
		{Name: "cuDeviceTotalMem_v2", Func: &d.deviceTotalMem},
		{Name: "cuDeviceGetAttribute", Func: &d.deviceGetAttribute},
		{Name: "cuDevicePrimaryCtxRetain", Func: &d.primaryCtxRetain},
		{Name: "cuDevicePrimaryCtxRelease_v2", Func: &d.primaryCtxRelease},
		{Name: "cuCtxSetCurrent", Func: &d.ctxSetCurrent},
		{Name: "cuModuleLoadDataEx", Func: &d.moduleLoadDataEx},
		{Name: "cuModuleGetFunction", Func: &d.moduleGetFunction},
		{Name: "cuLaunchKernel", Func: &d.launchKernel},
		{Name: "cuMemAlloc_v2", Func: &d.memAlloc},
		{Name: "cuMemFree_v2", Func: &d.memFree},
		{Name: "cuMemHostAlloc", Func: &d.memHostAlloc},
		{Name: "cuMemFreeHost", Func: &d.memFreeHost},
		{Name: "cuMemsetD8Async", Func: &d.memsetD8Async},
		{Name: "cuMemcpyHtoDAsync_v2", Func: &d.memcpyHtoDAsync},
		{Name: "cuMemcpyDtoHAsync_v2", Func: &d.memcpyDtoHAsync},
		{Name: "cuStreamCreate", Func: &d.streamCreate},
		{Name: "cuStreamDestroy_v2", Func: &d.streamDestroy},
		{Name: "cuEventCreate", Func: &d.eventCreate},
		{Name: "cuEventDestroy_v2", Func: &d.eventDestroy},
		{Name: "cuEventRecord", Func: &d.eventRecord},
		{Name: "cuEventSynchronize", Func: &d.eventSynchronize},
	}
}

// libraryNames returns this system's name for the driver, and those to try for cuBLAS.
func libraryNames() (driver string, cuBLAS []string) {
	if runtime.GOOS == "windows" {
		return "nvcuda.dll", windowsCuBLAS(os.Getenv("CUDA_PATH"))
	}
	return "libcuda.so.1", []string{"libcublas.so.13", "libcublas.so.12"}
}

// windowsCuBLAS returns where cuBLAS may be, given the directory that the CUDA Toolkit's installer records. The DLLs
// are in bin\x64 since CUDA 13. A name without a directory is looked up in System32.
func windowsCuBLAS(toolkit string) []string {
	const v13, v12 = "cublas64_13.dll", "cublas64_12.dll"
	if !filepath.IsAbs(toolkit) {
		return []string{v13, v12}
	}
	return []string{filepath.Join(toolkit, "bin", "x64", v13), filepath.Join(toolkit, "bin", v12), v13, v12}
}

// loadDriver loads the driver library. It does not initialize it.
func loadDriver(name string) (*driver, error) {
	// This order is NVML's. The variable is set first, because a DLL may copy the environment when it is loaded.
	if _, set := os.LookupEnv("CUDA_DEVICE_ORDER"); !set {
		if err := os.Setenv("CUDA_DEVICE_ORDER", "PCI_BUS_ID"); err != nil {
			return nil, err
		}
	}
	library, err := dl.Open(name)
	if err != nil {
		return nil, err
	}
	d := new(driver)
	if err := library.Require(d.required()); err != nil {
		return nil, err
	}
	d.graphs.bind(library)

	// Under MIG, the first version returns the UUID of the whole GPU, which is the one that NVML has sensors for.
	library.Optional([]dl.Symbol{
		{Name: "cuDeviceGetUuid", Func: &d.deviceGetUUID}, {Name: "cuMemGetInfo_v2", Func: &d.memGetInfo},
		{Name: "cuEventElapsedTime", Func: &d.eventElapsedTime}, {Name: "cuStreamQuery", Func: &d.streamQuery},
		{Name: "cuModuleUnload", Func: &d.moduleUnload}, {Name: "cuFuncGetAttribute", Func: &d.funcGetAttribute},
		{Name: "cuCtxSetLimit", Func: &d.ctxSetLimit},
	})
	return d, nil
}

// call calls a driver function. Pointers stay valid during the call if they are converted to uintptr in the argument
// list.
//
//go:uintptrescapes
func call(f dl.Func, args ...uintptr) result {
	if f == 0 {
		return notSupported
	}
	return result(f.Call(args...))
}

// then is like call, but does nothing if r already holds an error, so that a sequence of calls ends at its first
// failure.
//
//go:uintptrescapes
func (r *result) then(f dl.Func, args ...uintptr) {
	if *r == success {
		*r = call(f, args...)
	}
}

func (d *driver) errorString(r result) string {
	var text *byte
	if call(d.getErrorString, uintptr(r), uintptr(unsafe.Pointer(&text))) != success {
		return fmt.Sprintf("error %d", r)
	}
	return fmt.Sprintf("%s (error %d)", dl.GoString(text), r)
}

// properties describes a GPU and its driver.
type properties struct {
	handle        int32 // CUdevice
	name          string
	uuid          string // in NVML's notation; empty if unknown
	memory        uint64 // total bytes
	major, minor  int32  // compute capability
	computeMode   int32
	tcc           int32 // 1 if Windows drives the GPU without WDDM
	driverVersion int32 // 1000 × major + 10 × minor

	hasWatchdog                               int32 // 1 if the system ends a kernel that runs for seconds
	multiprocessors, threadsPerMultiprocessor int32
}

// describe initializes the driver and queries a GPU without creating a context.
func (d *driver) describe(ordinal int) (p properties, r result) {
	var name [256]byte
	r.then(d.init, 0)
	r.then(d.driverGetVersion, uintptr(unsafe.Pointer(&p.driverVersion)))
	r.then(d.deviceGet, uintptr(unsafe.Pointer(&p.handle)), uintptr(ordinal))
	handle := uintptr(p.handle)
	r.then(d.deviceGetName, uintptr(unsafe.Pointer(&name)), uintptr(len(name)), handle)
	r.then(d.deviceTotalMem, uintptr(unsafe.Pointer(&p.memory)), handle)
	r.then(d.deviceGetAttribute, uintptr(unsafe.Pointer(&p.major)), attributeCapabilityMajor, handle)
	r.then(d.deviceGetAttribute, uintptr(unsafe.Pointer(&p.minor)), attributeCapabilityMinor, handle)
	call(d.deviceGetAttribute, uintptr(unsafe.Pointer(&p.computeMode)), attributeComputeMode, handle)
	call(d.deviceGetAttribute, uintptr(unsafe.Pointer(&p.tcc)), attributeTCCDriver, handle)
	call(d.deviceGetAttribute, uintptr(unsafe.Pointer(&p.hasWatchdog)), attributeHasWatchdog, handle)
	call(d.deviceGetAttribute, uintptr(unsafe.Pointer(&p.multiprocessors)), attributeMultiprocessors, handle)
	call(d.deviceGetAttribute, uintptr(unsafe.Pointer(&p.threadsPerMultiprocessor)), attributeThreadsPerMultiprocessor,
		handle)
	p.name = dl.BufferString(name[:])
	var id [16]byte
	if r == success && call(d.deviceGetUUID, uintptr(unsafe.Pointer(&id)), handle) == success {
		p.uuid = fmt.Sprintf("GPU-%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
	}
	return p, r
}

// A device is one GPU and the resources that begin creates on it.
type device struct {
	*driver
	handle          int32 // CUdevice
	context, stream uintptr
	stage           staging
	oversubscribes  bool // see usesWDDM

	spans struct {
		sync.Mutex
		unused []span
		taken  int
	}
}

// enter pins the goroutine to its thread and makes the context current there, because the driver keeps the current
// context per thread. The caller must call leave, even after an error.
func (d *device) enter() result {
	runtime.LockOSThread()
	return call(d.ctxSetCurrent, d.context)
}

func (d *device) leave() { runtime.UnlockOSThread() }

// begin creates the context, its stream, its events and the staging buffer. After an error, call end.
func (d *device) begin() result {
	if r := call(d.primaryCtxRetain, uintptr(unsafe.Pointer(&d.context)), uintptr(d.handle)); r != success {
		return r
	}
	r := d.enter()
	defer d.leave()
	r.then(d.streamCreate, uintptr(unsafe.Pointer(&d.stream)), streamNonBlocking)
	for _, event := range []*uintptr{&d.stage.done[0], &d.stage.done[1]} {
		r.then(d.eventCreate, uintptr(unsafe.Pointer(event)), eventBlockingSync|eventNoTiming)
	}
	r.then(d.memHostAlloc, uintptr(unsafe.Pointer(&d.stage.memory)), 2*stageSize, 0)
	return r
}

// end releases the context, along with everything that was created, allocated or loaded in it.
func (d *device) end() {
	if d.context == 0 {
		return
	}
	d.enter()
	defer d.leave()
	d.graphs.clear()
	if d.stage.memory != nil {
		call(d.memFreeHost, uintptr(unsafe.Pointer(d.stage.memory)))
	}
	d.spans.Lock()
	defer d.spans.Unlock()
	events := []uintptr{d.stage.done[0], d.stage.done[1]}
	for _, s := range d.spans.unused {
		events = append(events, s.start, s.end)
	}
	for _, event := range events {
		if event != 0 {
			call(d.eventDestroy, event)
		}
	}
	if d.stream != 0 {
		call(d.streamDestroy, d.stream)
	}
	call(d.ctxSetCurrent, 0)
	call(d.primaryCtxRelease, uintptr(d.handle))
	d.context, d.stream, d.stage, d.spans.unused = 0, 0, staging{}, nil
}

// loadModule JIT-compiles a PTX module and looks up the named kernel. It also returns the compiler's error log.
func (d *device) loadModule(ptx, name string, level optimization) (m loadedModule, log string, r result) {
	var text [8 << 10]byte
	options := [...]int32{jitErrorLog, jitErrorLogSize, jitOptimizationLevel}
	values := struct {
		log   *byte
		size  uintptr
		level optimization
	}{&text[0], uintptr(len(text)), level}
	r = d.enter()
	defer d.leave()
	r.then(d.moduleLoadDataEx, uintptr(unsafe.Pointer(&m.handle)), uintptr(unsafe.Pointer(dl.CString(ptx))),
		uintptr(len(options)), uintptr(unsafe.Pointer(&options)), uintptr(unsafe.Pointer(&values)))
	r.then(d.moduleGetFunction, uintptr(unsafe.Pointer(&m.function)), m.handle,
		uintptr(unsafe.Pointer(dl.CString(name))))
	return m, dl.BufferString(text[:]), r
}

// A loadedModule is a compiled module and its only kernel.
type loadedModule struct {
	handle   uintptr
	function uint64
}

// unload frees a module whose launches have finished. If that fails, the module stays until the context ends.
func (d *device) unload(m loadedModule) {
	r := d.enter()
	defer d.leave()
	r.then(d.moduleUnload, m.handle)
}

// enqueue adds a one-dimensional kernel launch to the stream. The context must be current. Each element of params
// points to one of the kernel's arguments, which the driver copies before it returns.
func (d *device) enqueue(function, groups uint64, threads uint32, params []unsafe.Pointer) result {
	return call(d.launchKernel, uintptr(function), uintptr(groups), 1, 1, uintptr(threads), 1, 1, 0, d.stream,
		uintptr(unsafe.Pointer(&params[0])), 0)
}

// wait records the event and sleeps until the stream reaches it. The context must be current.
func (d *device) wait(event uintptr) (r result) {
	r.then(d.eventRecord, event, d.stream)
	r.then(d.eventSynchronize, event)
	return r
}

// alloc allocates device memory and zeroes it before any later work on the stream.
func (d *device) alloc(size uint64) (addr uint64, r result) {
	r = d.enter()
	defer d.leave()
	if r == success && d.wouldSpill(size) {
		return 0, outOfMemory
	}
	r.then(d.memAlloc, uintptr(unsafe.Pointer(&addr)), uintptr(size))
	r.then(d.memsetD8Async, uintptr(addr), 0, uintptr(size), d.stream)
	return addr, r
}

// zero zeroes device memory before any later work on the stream.
func (d *device) zero(m buffer) result {
	r := d.enter()
	defer d.leave()
	r.then(d.memsetD8Async, uintptr(m.addr), 0, uintptr(m.size), d.stream)
	return r
}

// release zeroes device memory, waits for that to finish and frees the memory.
func (d *device) release(m buffer) result {
	r := d.enter()
	defer d.leave()
	r.then(d.memsetD8Async, uintptr(m.addr), 0, uintptr(m.size), d.stream)
	if r == success {
		r = d.sync()
	}
	r.then(d.memFree, uintptr(m.addr))
	return r
}
