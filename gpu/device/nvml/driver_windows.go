package nvml

import (
	"fmt"
	"path/filepath"
	"slices"
	"unsafe"

	"golang.org/x/sys/windows"

	"idlemesh/gpu/device/internal/dl"
)

// maxPID bounds process IDs, which are multiples of 4 from a handle table of at most 2²⁴ entries.
const maxPID = 1 << 26

// These constants, like the struct layouts in this file, are from NVIDIA's nvml.h.
const (
	temperatureGPU   = 0
	errorUncorrected = 1
	counterVolatile  = 0
	textBufferSize   = 96 // the longest of the buffers for names, UUIDs and versions
)

// A windowsDriver calls nvml.dll.
type windowsDriver struct{ library dl.Library }

// loadDriver loads the DLL at path, or by default from System32, where DCH drivers install it, or else from the NVSMI
// folder of older drivers.
func loadDriver(path string) (driver, error) {
	library, err := openLibrary(path)
	if err != nil {
		return nil, err
	}
	w := windowsDriver{library}
	for _, names := range requiredSymbols {
		if w.lookup(names...) == 0 {
			return nil, fmt.Errorf("nvml.dll lacks %s", names[0])
		}
	}
	return w, nil
}

func openLibrary(path string) (dl.Library, error) {
	if path != "" {
		return dl.Open(path)
	}
	library, err := dl.Open("nvml.dll")
	if err == nil {
		return library, nil
	}
	// The folder comes from the system, because a user can change the ProgramFiles variable.
	if dir, dirErr := windows.KnownFolderPath(windows.FOLDERID_ProgramFiles, 0); dirErr == nil {
		if library, err := dl.Open(filepath.Join(dir, "NVIDIA Corporation", "NVSMI", "nvml.dll")); err == nil {
			return library, nil
		}
	}
	return library, err
}

// lookup returns the first of the named functions that the library has, or zero.
func (w windowsDriver) lookup(names ...string) dl.Func {
	for _, name := range names {
		if f := w.library.Lookup(name); f != 0 {
			return f
		}
	}
	return 0
}

// call calls f. Pointers stay valid during the call if they are converted to uintptr in the argument list.
//
//go:uintptrescapes
func call(f dl.Func, args ...uintptr) status {
	if f == 0 {
		return errFunctionNotFound
	}
	return status(f.Call(args...))
}

func (w windowsDriver) init() status     { return call(w.lookup("nvmlInit_v2", "nvmlInit")) }
func (w windowsDriver) shutdown() status { return call(w.lookup("nvmlShutdown")) }

func (w windowsDriver) version() (string, status) {
	var buf [textBufferSize]byte
	ret := call(w.lookup("nvmlSystemGetDriverVersion"), uintptr(unsafe.Pointer(&buf)), textBufferSize)
	return dl.BufferString(buf[:]), ret
}

func (w windowsDriver) deviceCount() (int, status) {
	var n uint32
	ret := call(w.lookup("nvmlDeviceGetCount_v2", "nvmlDeviceGetCount"), uintptr(unsafe.Pointer(&n)))
	return int(n), ret
}

func (w windowsDriver) deviceByIndex(index int) (device, status) {
	d := windowsDevice{lib: w}
	ret := call(w.lookup("nvmlDeviceGetHandleByIndex_v2", "nvmlDeviceGetHandleByIndex"),
		uintptr(index), uintptr(unsafe.Pointer(&d.handle)))
	return d, ret
}

func (w windowsDriver) deviceByUUID(uuid string) (device, status) {
	d := windowsDevice{lib: w}
	ret := call(w.lookup("nvmlDeviceGetHandleByUUID"),
		uintptr(unsafe.Pointer(dl.CString(uuid))), uintptr(unsafe.Pointer(&d.handle)))
	return d, ret
}

type windowsDevice struct {
	lib    windowsDriver
	handle uintptr
}

// query calls the first existing function of those named, which takes the device and a pointer to its result.
func query[T any](d windowsDevice, names ...string) (v T, ret status) {
	ret = call(d.lib.lookup(names...), d.handle, uintptr(unsafe.Pointer(&v)))
	return v, ret
}

func (d windowsDevice) text(name string) (string, status) {
	var buf [textBufferSize]byte
	ret := call(d.lib.lookup(name), d.handle, uintptr(unsafe.Pointer(&buf)), textBufferSize)
	return dl.BufferString(buf[:]), ret
}

func (d windowsDevice) name() (string, status) { return d.text("nvmlDeviceGetName") }
func (d windowsDevice) uuid() (string, status) { return d.text("nvmlDeviceGetUUID") }

func (d windowsDevice) pciAddress() (pciAddress, status) {
	p, ret := query[struct {
		_       [16]byte // busIdLegacy
		address pciAddress
		_       [2]uint32 // pciDeviceId, pciSubSystemId
		_       [32]byte  // busId
	}](d, "nvmlDeviceGetPciInfo_v3", "nvmlDeviceGetPciInfo_v2", "nvmlDeviceGetPciInfo")
	return p.address, ret
}

func (d windowsDevice) memory() (memoryInfo, status) {
	m, ret := query[[3]uint64](d, "nvmlDeviceGetMemoryInfo")
	return memoryInfo{total: m[0], free: m[1], used: m[2]}, ret
}

func (d windowsDevice) utilization() (uint32, status) {
	u, ret := query[struct{ gpu, _ uint32 }](d, "nvmlDeviceGetUtilizationRates")
	return u.gpu, ret
}

func (d windowsDevice) temperature() (celsius uint32, ret status) {
	ret = call(d.lib.lookup("nvmlDeviceGetTemperature"), d.handle, temperatureGPU, uintptr(unsafe.Pointer(&celsius)))
	return celsius, ret
}

func (d windowsDevice) powerUsage() (uint32, status) {
	return query[uint32](d, "nvmlDeviceGetPowerUsage")
}

func (d windowsDevice) powerLimit() (uint32, status) {
	return query[uint32](d, "nvmlDeviceGetEnforcedPowerLimit")
}

func (d windowsDevice) energy() (uint64, status) {
	return query[uint64](d, "nvmlDeviceGetTotalEnergyConsumption")
}

func (d windowsDevice) uncorrectedECCErrors() (n uint64, ret status) {
	ret = call(d.lib.lookup("nvmlDeviceGetTotalEccErrors"), d.handle, errorUncorrected, counterVolatile,
		uintptr(unsafe.Pointer(&n)))
	return n, ret
}

func (d windowsDevice) throttleReasons() (uint64, status) {
	return query[uint64](d, "nvmlDeviceGetCurrentClocksEventReasons", "nvmlDeviceGetCurrentClocksThrottleReasons")
}

func (d windowsDevice) migMode() (current uint32, ret status) {
	var pending uint32
	ret = call(d.lib.lookup("nvmlDeviceGetMigMode"), d.handle,
		uintptr(unsafe.Pointer(&current)), uintptr(unsafe.Pointer(&pending)))
	return current, ret
}

func (d windowsDevice) displayActive() (uint32, status) {
	return query[uint32](d, "nvmlDeviceGetDisplayActive")
}

// computeProcesses leaves out the desktop. WDDM lists every program that draws, even the shell, as computing too, and
// the GPU would never be idle if those counted as the owner's work. Their load still counts.
func (d windowsDevice) computeProcesses() ([]processInfo, status) {
	computing, ret := d.processes("nvmlDeviceGetComputeRunningProcesses")
	drawing, _ := d.graphicsProcesses()
	return slices.DeleteFunc(computing, func(p processInfo) bool {
		return p.memory == notAvailable && slices.Contains(drawing, p)
	}), ret
}

func (d windowsDevice) graphicsProcesses() ([]processInfo, status) {
	return d.processes("nvmlDeviceGetGraphicsRunningProcesses")
}

// processes calls the newest version of the named function. Under WDDM, Windows manages the GPU's memory, and every
// process's use is notAvailable.
func (d windowsDevice) processes(name string) (all []processInfo, _ status) {
	// An entry starts with the PID and the memory in 8 bytes each. Later versions append two 32-bit MIG IDs.
	f, words := d.lib.lookup(name+"_v3", name+"_v2"), 3
	if f == 0 {
		f, words = d.lib.lookup(name), 2
	}
	entries, ret := list(words, func(count *uint32, to *uint64) status {
		return call(f, d.handle, uintptr(unsafe.Pointer(count)), uintptr(unsafe.Pointer(to)))
	})
	for ; len(entries) > 0; entries = entries[words:] {
		all = append(all, processInfo{pid: uint32(entries[0]), memory: entries[1]})
	}
	return all, ret
}

func (d windowsDevice) processUtilization(since uint64) (all []utilizationSample, _ status) {
	// An entry has the PID and the timestamp in 8 bytes each, and four 32-bit percentages, of which SM use is first.
	const words = 4
	f := d.lib.lookup("nvmlDeviceGetProcessUtilization")
	entries, ret := list(words, func(count *uint32, to *uint64) status {
		return call(f, d.handle, uintptr(unsafe.Pointer(to)), uintptr(unsafe.Pointer(count)), uintptr(since))
	})
	for ; len(entries) > 0; entries = entries[words:] {
		all = append(all, utilizationSample{pid: uint32(entries[0]), time: entries[1], percent: uint32(entries[2])})
	}
	return all, ret
}

// list reads an array whose entries have the given number of 64-bit words. The first call asks for the length, and
// the buffer has room to spare, because the array can grow between calls.
func list(words int, read func(count *uint32, to *uint64) status) ([]uint64, status) {
	const maxEntries, spare, attempts = 1 << 16, 16, 4
	var count uint32
	ret := read(&count, nil)
	for i := 0; i < attempts && ret == errInsufficientSize && count > 0; i++ {
		count = min(count, maxEntries) + spare
		entries := make([]uint64, int(count)*words)
		if ret = read(&count, &entries[0]); ret == success {
			return entries[:min(int(count)*words, len(entries))], ret
		}
	}
	return nil, ret
}
