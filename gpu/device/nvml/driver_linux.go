//go:build cgo

package nvml

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/NVIDIA/go-nvml/pkg/dl"
	"github.com/NVIDIA/go-nvml/pkg/nvml"
)

// maxPID is PID_MAX_LIMIT of 64-bit Linux.
const maxPID = 1 << 22

// A linuxDriver calls libnvidia-ml through go-nvml. Calling a missing symbol would crash the process, so each is
// looked up first.
type linuxDriver struct {
	lib     nvml.Interface
	symbols map[string]bool // caches whether the library exports each symbol
	closed  bool
}

func loadDriver(path string) (driver, error) {
	path = cmp.Or(path, "libnvidia-ml.so.1")
	probe := dl.New(path, dl.RTLD_LAZY|dl.RTLD_GLOBAL)
	if err := probe.Open(); err != nil {
		return nil, err
	}
	defer probe.Close()
	for _, names := range requiredSymbols {
		if !slices.ContainsFunc(names, func(n string) bool { return probe.Lookup(n) == nil }) {
			return nil, fmt.Errorf("%s lacks %s", path, names[0])
		}
	}
	return &linuxDriver{lib: nvml.New(nvml.WithLibraryPath(path)), symbols: map[string]bool{}}, nil
}

func (l *linuxDriver) hasSymbol(name string) bool {
	has, looked := l.symbols[name]
	if !looked {
		has = l.lib.Extensions().LookupSymbol(name) == nil
		l.symbols[name] = has
	}
	return has
}

// call calls f if the library exports one of the named symbols.
func call[T any](l *linuxDriver, f func() (T, nvml.Return), names ...string) (v T, _ status) {
	if !slices.ContainsFunc(names, l.hasSymbol) {
		return v, errFunctionNotFound
	}
	v, ret := f()
	return v, status(ret)
}

func (l *linuxDriver) init() status { return status(l.lib.Init()) }

// shutdown refuses a second call, in which go-nvml would jump into the library that it has unloaded.
func (l *linuxDriver) shutdown() status {
	if l.closed {
		return errUninitialized
	}
	ret := status(l.lib.Shutdown())
	l.closed = ret == success
	return ret
}

func (l *linuxDriver) version() (string, status) {
	return call(l, l.lib.SystemGetDriverVersion, "nvmlSystemGetDriverVersion")
}

func (l *linuxDriver) deviceCount() (int, status) {
	n, ret := l.lib.DeviceGetCount()
	return n, status(ret)
}

func (l *linuxDriver) deviceByIndex(index int) (device, status) {
	d, ret := l.lib.DeviceGetHandleByIndex(index)
	return linuxDevice{l, d}, status(ret)
}

func (l *linuxDriver) deviceByUUID(uuid string) (device, status) {
	d, ret := call(l, func() (nvml.Device, nvml.Return) {
		return l.lib.DeviceGetHandleByUUID(uuid)
	}, "nvmlDeviceGetHandleByUUID")
	return linuxDevice{l, d}, ret
}

type linuxDevice struct {
	lib *linuxDriver
	gpu nvml.Device
}

func (d linuxDevice) name() (string, status) { return call(d.lib, d.gpu.GetName, "nvmlDeviceGetName") }
func (d linuxDevice) uuid() (string, status) { return call(d.lib, d.gpu.GetUUID, "nvmlDeviceGetUUID") }

func (d linuxDevice) pciAddress() (pciAddress, status) {
	p, ret := call(d.lib, d.gpu.GetPciInfo, "nvmlDeviceGetPciInfo_v3", "nvmlDeviceGetPciInfo_v2", "nvmlDeviceGetPciInfo")
	return pciAddress{p.Domain, p.Bus, p.Device}, ret
}

func (d linuxDevice) memory() (memoryInfo, status) {
	m, ret := call(d.lib, d.gpu.GetMemoryInfo, "nvmlDeviceGetMemoryInfo")
	return memoryInfo{m.Total, m.Free, m.Used}, ret
}

func (d linuxDevice) utilization() (uint32, status) {
	u, ret := call(d.lib, d.gpu.GetUtilizationRates, "nvmlDeviceGetUtilizationRates")
	return u.Gpu, ret
}

func (d linuxDevice) temperature() (uint32, status) {
	return call(d.lib, func() (uint32, nvml.Return) {
		return d.gpu.GetTemperature(nvml.TEMPERATURE_GPU)
	}, "nvmlDeviceGetTemperature")
}

func (d linuxDevice) powerUsage() (uint32, status) {
	return call(d.lib, d.gpu.GetPowerUsage, "nvmlDeviceGetPowerUsage")
}

func (d linuxDevice) powerLimit() (uint32, status) {
	return call(d.lib, d.gpu.GetEnforcedPowerLimit, "nvmlDeviceGetEnforcedPowerLimit")
}

func (d linuxDevice) energy() (uint64, status) {
	return call(d.lib, d.gpu.GetTotalEnergyConsumption, "nvmlDeviceGetTotalEnergyConsumption")
}

func (d linuxDevice) uncorrectedECCErrors() (uint64, status) {
	return call(d.lib, func() (uint64, nvml.Return) {
		return d.gpu.GetTotalEccErrors(nvml.MEMORY_ERROR_TYPE_UNCORRECTED, nvml.VOLATILE_ECC)
	}, "nvmlDeviceGetTotalEccErrors")
}

func (d linuxDevice) throttleReasons() (uint64, status) {
	return call(d.lib, d.gpu.GetCurrentClocksThrottleReasons, "nvmlDeviceGetCurrentClocksThrottleReasons")
}

func (d linuxDevice) migMode() (uint32, status) {
	return call(d.lib, func() (uint32, nvml.Return) {
		current, _, ret := d.gpu.GetMigMode()
		return uint32(current), ret
	}, "nvmlDeviceGetMigMode")
}

func (d linuxDevice) displayActive() (uint32, status) {
	active, ret := call(d.lib, d.gpu.GetDisplayActive, "nvmlDeviceGetDisplayActive")
	return uint32(active), ret
}

func (d linuxDevice) computeProcesses() ([]processInfo, status) {
	return d.processes(d.gpu.GetComputeRunningProcesses, "nvmlDeviceGetComputeRunningProcesses")
}

func (d linuxDevice) graphicsProcesses() ([]processInfo, status) {
	return d.processes(d.gpu.GetGraphicsRunningProcesses, "nvmlDeviceGetGraphicsRunningProcesses")
}

func (d linuxDevice) processes(list func() ([]nvml.ProcessInfo, nvml.Return), name string) ([]processInfo, status) {
	running, ret := call(d.lib, list, name+"_v3", name+"_v2", name)
	var all []processInfo
	for _, p := range running {
		all = append(all, processInfo{p.Pid, p.UsedGpuMemory})
	}
	return all, ret
}

func (d linuxDevice) processUtilization(since uint64) ([]utilizationSample, status) {
	samples, ret := call(d.lib, func() ([]nvml.ProcessUtilizationSample, nvml.Return) {
		return d.gpu.GetProcessUtilization(since)
	}, "nvmlDeviceGetProcessUtilization")
	var all []utilizationSample
	for _, x := range samples {
		all = append(all, utilizationSample{x.Pid, x.SmUtil, x.TimeStamp})
	}
	return all, ret
}
