package nvml

import (
	"fmt"
	"math"
)

// A driver is a loaded NVML library. Each system has its own loadDriver. A method whose function the library lacks
// returns errFunctionNotFound.
type driver interface {
	init() status
	shutdown() status
	version() (string, status)
	deviceCount() (int, status)
	deviceByIndex(index int) (device, status)
	deviceByUUID(uuid string) (device, status)
}

// A device is a handle of one GPU.
type device interface {
	name() (string, status)
	uuid() (string, status)
	pciAddress() (pciAddress, status)
	memory() (memoryInfo, status)
	utilization() (percent uint32, ret status)
	temperature() (celsius uint32, ret status)
	powerUsage() (milliwatts uint32, ret status)
	powerLimit() (milliwatts uint32, ret status)
	energy() (millijoules uint64, ret status)
	uncorrectedECCErrors() (uint64, status)
	throttleReasons() (bits uint64, ret status)
	migMode() (uint32, status)
	displayActive() (uint32, status)
	computeProcesses() ([]processInfo, status)
	graphicsProcesses() ([]processInfo, status)
	// processUtilization returns the samples that are newer than since, in µs of Unix time.
	processUtilization(since uint64) ([]utilizationSample, status)
}

// requiredSymbols lists the NVML functions that the Sensor cannot work without. The library must export at least one
// name from each row.
var requiredSymbols = [][]string{
	{"nvmlInit_v2", "nvmlInit"}, {"nvmlShutdown"}, {"nvmlDeviceGetCount_v2", "nvmlDeviceGetCount"},
	{"nvmlDeviceGetHandleByIndex_v2", "nvmlDeviceGetHandleByIndex"},
}

type pciAddress struct{ domain, bus, device uint32 }

// A memoryInfo holds sizes in bytes.
type memoryInfo struct{ total, free, used uint64 }

// notAvailable is NVML_VALUE_NOT_AVAILABLE.
const notAvailable = math.MaxUint64

type processInfo struct {
	pid    uint32
	memory uint64 // bytes, or notAvailable
}

// A utilizationSample is the share of time in which one process ran kernels.
type utilizationSample struct {
	pid, percent uint32
	time         uint64 // µs of Unix time
}

// A status is an nvmlReturn_t.
type status int32

const (
	success             status = 0
	errUninitialized    status = 1
	errNoPermission     status = 4
	errNotFound         status = 6
	errInsufficientSize status = 7
	errDriverNotLoaded  status = 9
	errLibraryNotFound  status = 12
	errFunctionNotFound status = 13
	errGPULost          status = 15
	errVersionMismatch  status = 18
)

// String describes s without calling nvmlErrorString, which the library may lack.
func (s status) String() string {
	switch s {
	case errLibraryNotFound:
		return "the library cannot be loaded"
	case errFunctionNotFound:
		return "the library lacks the function"
	case errDriverNotLoaded:
		return "the kernel driver is not loaded"
	case errNoPermission:
		return "no permission"
	case errVersionMismatch:
		return "library and kernel driver have different versions: reboot after a driver update"
	case errGPULost:
		return "a GPU has fallen off the bus"
	}
	return fmt.Sprintf("error %d", int32(s))
}
