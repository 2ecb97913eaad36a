package opencl

import (
	"cmp"
	"fmt"
	"strings"
	"unsafe"

	"idlemesh/gpu/device/internal/dl"
)

// These constants are from Khronos's CL/cl.h and CL/cl_ext.h.
const (
	platformName = 0x0902

	deviceType              = 0x1000
	deviceMaxWorkGroupSize  = 0x1004
	deviceMaxWorkItemSizes  = 0x1005
	deviceAddressBits       = 0x100d
	deviceMaxMemAllocSize   = 0x1010
	deviceSingleFPConfig    = 0x101b
	deviceGlobalMemSize     = 0x101f
	deviceEndianLittle      = 0x1026
	deviceAvailable         = 0x1027
	deviceCompilerAvailable = 0x1028
	deviceName              = 0x102b
	driverVersion           = 0x102d
	deviceVersion           = 0x102f
	deviceExtensions        = 0x1030
	deviceBoardNameAMD      = 0x4038

	typeCPU = 1 << 1
	typeGPU = 1 << 2
	typeAll = 0xffffffff

	fpDenormals            = 1 << 0
	fpInfNaN               = 1 << 1
	fpRoundToNearest       = 1 << 2
	fpCorrectDivideAndSqrt = 1 << 7

	contextPlatform     = 0x1084
	memReadWrite        = 1 << 0
	queueProfiling      = 1 << 1
	profilingStart      = 0x1282
	profilingEnd        = 0x1283
	programBinarySizes  = 0x1165
	programBuildLog     = 0x1183
	kernelWorkGroupSize = 0x11b0
)

// A status is the result of a driver call.
type status int32

const (
	success           status = 0
	allocationFailure status = -4
	outOfResources    status = -5
	outOfHostMemory   status = -6
)

func (s status) Error() string { return fmt.Sprintf("OpenCL error %d", int32(s)) }

// A driver holds the addresses of the OpenCL functions in use.
type driver struct {
	getPlatformIDs, getPlatformInfo, getDeviceIDs, getDeviceInfo           dl.Func
	createContext, releaseContext, createCommandQueue, releaseCommandQueue dl.Func
	createProgramWithSource, buildProgram, releaseProgram                  dl.Func
	getProgramInfo, getProgramBuildInfo                                    dl.Func
	createKernel, getKernelWorkGroupInfo, setKernelArg, releaseKernel      dl.Func
	createBuffer, releaseMemObject, enqueueFillBuffer, enqueueCopyBuffer   dl.Func
	enqueueWriteBuffer, enqueueReadBuffer, enqueueNDRange, finish          dl.Func
	flush, waitForEvents, getEventProfilingInfo, releaseEvent              dl.Func
}

// loadDriver loads the first of the named libraries that exists. The library stays loaded, because drivers run threads.
func loadDriver(names ...string) (*driver, error) {
	var first error
	for _, name := range names {
		library, err := dl.Open(name)
		if err == nil {
			return bind(name, library.Lookup)
		}
		first = cmp.Or(first, err)
	}
	return nil, fmt.Errorf("%w: %w", ErrNoDevice, first)
}

func bind(library string, lookup func(string) dl.Func) (*driver, error) {
	d := new(driver)
	for _, f := range []struct {
		name string
		addr *dl.Func
	}{
		{"clGetPlatformIDs", &d.getPlatformIDs}, {"clGetPlatformInfo", &d.getPlatformInfo},
		{"clGetDeviceIDs", &d.getDeviceIDs}, {"clGetDeviceInfo", &d.getDeviceInfo},
		{"clCreateContext", &d.createContext}, {"clReleaseContext", &d.releaseContext},
		{"clCreateCommandQueue", &d.createCommandQueue}, {"clReleaseCommandQueue", &d.releaseCommandQueue},
		{"clCreateProgramWithSource", &d.createProgramWithSource}, {"clBuildProgram", &d.buildProgram},
		{"clGetProgramBuildInfo", &d.getProgramBuildInfo}, {"clReleaseProgram", &d.releaseProgram},
		{"clCreateKernel", &d.createKernel}, {"clGetKernelWorkGroupInfo", &d.getKernelWorkGroupInfo},
		{"clSetKernelArg", &d.setKernelArg}, {"clReleaseKernel", &d.releaseKernel},
		{"clCreateBuffer", &d.createBuffer}, {"clReleaseMemObject", &d.releaseMemObject},
		{"clEnqueueFillBuffer", &d.enqueueFillBuffer}, {"clEnqueueWriteBuffer", &d.enqueueWriteBuffer},
		{"clEnqueueReadBuffer", &d.enqueueReadBuffer}, {"clEnqueueNDRangeKernel", &d.enqueueNDRange},
		{"clFinish", &d.finish}, {"clGetProgramInfo", &d.getProgramInfo},
		{"clFlush", &d.flush}, {"clWaitForEvents", &d.waitForEvents},
		{"clGetEventProfilingInfo", &d.getEventProfilingInfo}, {"clReleaseEvent", &d.releaseEvent},
		{"clEnqueueCopyBuffer", &d.enqueueCopyBuffer},
	} {
		if *f.addr = lookup(f.name); *f.addr == 0 {
			return nil, fmt.Errorf("%w: %s lacks %s of OpenCL 1.2", ErrNoDevice, library, f.name)
		}
	}
	return d, nil
}

// call calls a function that returns a status. Pointers stay valid during the call if they are converted to uintptr in
// the argument list.
//
//go:uintptrescapes
func call(f dl.Func, args ...uintptr) status { return status(f.Call(args...)) }

// create is like call, for a function that returns an object.
//
//go:uintptrescapes
func create(f dl.Func, args ...uintptr) uintptr { return f.Call(args...) }

// query reads a property through one of the clGet…Info functions, whose first arguments are given. The result is
// empty if the driver does not report the property.
func query(f dl.Func, which ...uintptr) []byte {
	var size uintptr
	get := func(to []byte) status {
		p, n := unsafe.Pointer(unsafe.SliceData(to)), uintptr(len(to))
		if len(which) == 2 {
			return call(f, which[0], which[1], n, uintptr(p), uintptr(unsafe.Pointer(&size)))
		}
		return call(f, which[0], which[1], which[2], n, uintptr(p), uintptr(unsafe.Pointer(&size)))
	}
	if get(nil) != success || size == 0 {
		return nil
	}
	value := make([]byte, size)
	if get(value) != success {
		return nil
	}
	return value
}

// number decodes a property that is an integer of any width, or the first of an array of size_t.
func number(value []byte) (n uint64) {
	for i, b := range value[:min(len(value), 8)] {
		n |= uint64(b) << (8 * i)
	}
	return n
}

func text(value []byte) string { return strings.Trim(string(value), "\x00 \n") }
