//go:build linux && cgo

package nvml

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/NVIDIA/go-nvml/pkg/dl"
	"github.com/NVIDIA/go-nvml/pkg/nvml"
)

// A Sensor monitors all NVIDIA GPUs on this machine. It is safe for concurrent use. Its methods block if the driver
// hangs.
type Sensor struct {
	// Worker reports whether pid is an Idlemesh worker started by another node or command on this machine. Such
	// processes are excluded from Sample.Foreign and Sample.ForeignLoad. The function may be nil. Set it before the
	// first Read.
	Worker func(pid int) bool

	mu         sync.Mutex
	lib        nvml.Interface
	symbols    map[string]bool // caches whether the library exports each symbol
	lastSample map[int]uint64  // per device: timestamp of the newest process utilization sample, in µs

	procs map[int]map[int]gpuProcess // keyed by device index, then by PID
}

// Open loads NVML from the file lib, or from the system library path if lib is empty. The caller must close the
// Sensor. The error wraps ErrNoDriver if there is no working driver.
func Open(lib string) (*Sensor, error) {
	lib = cmp.Or(lib, "libnvidia-ml.so.1")
	// Calling a missing symbol would crash the process, so check the required symbols before the first call.
	probe := dl.New(lib, dl.RTLD_LAZY|dl.RTLD_GLOBAL)
	if err := probe.Open(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoDriver, err)
	}
	defer probe.Close()
	for _, names := range requiredSymbols {
		if !slices.ContainsFunc(names, func(n string) bool { return probe.Lookup(n) == nil }) {
			return nil, fmt.Errorf("%w: %s lacks %s", ErrNoDriver, lib, names[0])
		}
	}
	s := &Sensor{
		lib: nvml.New(nvml.WithLibraryPath(lib)), symbols: map[string]bool{}, lastSample: map[int]uint64{},
		procs: map[int]map[int]gpuProcess{},
	}
	if ret := s.lib.Init(); ret != nvml.SUCCESS {
		return nil, fmt.Errorf("%w: cannot initialize NVML: %s", ErrNoDriver, errorString(ret))
	}
	return s, nil
}

// requiredSymbols lists the NVML functions that the Sensor cannot work without. The library must export at least one
// name from each row.
var requiredSymbols = [][]string{
	{"nvmlInit_v2", "nvmlInit"}, {"nvmlShutdown"}, {"nvmlDeviceGetCount_v2", "nvmlDeviceGetCount"},
	{"nvmlDeviceGetHandleByIndex_v2", "nvmlDeviceGetHandleByIndex"},
}

// Close unloads the library.
func (s *Sensor) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ret := s.lib.Shutdown(); ret != nvml.SUCCESS {
		return fmt.Errorf("close NVML: %s", errorString(ret))
	}
	return nil
}

// Driver returns the driver version, or "" if it is unknown.
func (s *Sensor) Driver() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return queryString(s, s.lib.SystemGetDriverVersion, "nvmlSystemGetDriverVersion")
}

// Read samples every GPU, skipping those that are unreachable. The argument lists the PIDs of this node's workers.
func (s *Sensor) Read(ours []int) ([]Sample, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, ret := s.lib.DeviceGetCount()
	if ret != nvml.SUCCESS {
		return nil, fmt.Errorf("count GPUs: %s", errorString(ret))
	}
	var all []Sample
	for i := range n {
		if d, ret := s.lib.DeviceGetHandleByIndex(i); ret == nvml.SUCCESS {
			all = append(all, s.sample(i, d, ours))
		}
	}
	return all, nil
}

func (s *Sensor) sample(i int, d nvml.Device, ours []int) Sample {
	x := Sample{Index: i, Model: queryString(s, d.GetName, "nvmlDeviceGetName"),
		UUID:   queryString(s, d.GetUUID, "nvmlDeviceGetUUID"),
		Memory: Unknown, Used: Unknown, Load: Unknown,
		Celsius: queryNumber[int](s, func() (uint32, nvml.Return) {
			return d.GetTemperature(nvml.TEMPERATURE_GPU)
		}, "nvmlDeviceGetTemperature"),
		Milliwatts: queryNumber[int](s, d.GetPowerUsage, "nvmlDeviceGetPowerUsage"),
		PowerLimit: queryNumber[int](s, d.GetEnforcedPowerLimit, "nvmlDeviceGetEnforcedPowerLimit"),
		Energy:     queryNumber[int64](s, d.GetTotalEnergyConsumption, "nvmlDeviceGetTotalEnergyConsumption"),
		ECC: queryNumber[int64](s, func() (uint64, nvml.Return) {
			return d.GetTotalEccErrors(nvml.MEMORY_ERROR_TYPE_UNCORRECTED, nvml.VOLATILE_ECC)
		}, "nvmlDeviceGetTotalEccErrors"),
		MIG: queryNumber[int](s, func() (int, nvml.Return) {
			is, _, ret := d.GetMigMode()
			return is, ret
		}, "nvmlDeviceGetMigMode"),
		Display: queryNumber[int](s, d.GetDisplayActive, "nvmlDeviceGetDisplayActive"),
	}
	if m, ok := call(s, d.GetMemoryInfo, "nvmlDeviceGetMemoryInfo"); ok {
		x.Memory, x.Used = int64(m.Total), int64(m.Used)
	}
	if u, ok := call(s, d.GetUtilizationRates, "nvmlDeviceGetUtilizationRates"); ok {
		x.Load = int(u.Gpu)
	}
	if p, ok := call(s, d.GetPciInfo, "nvmlDeviceGetPciInfo_v3", "nvmlDeviceGetPciInfo_v2",
		"nvmlDeviceGetPciInfo"); ok {
		x.Bus = fmt.Sprintf("%08x:%02x:%02x.0", p.Domain, p.Bus, p.Device)
	}
	if bits, ok := call(s, d.GetCurrentClocksThrottleReasons, "nvmlDeviceGetCurrentClocksThrottleReasons"); ok {
		x.Throttle = throttled(bits)
	}
	s.processes(&x, d, ours)
	return x
}

// maxPID is PID_MAX_LIMIT of 64-bit Linux.
const maxPID = 1 << 22

// foreignUtilization returns the total GPU utilization, in percent, of all processes except those with the given
// PIDs. It uses the newest sample of each process.
func (s *Sensor) foreignUtilization(i int, d nvml.Device, ours []int) (load int, ok bool) {
	// The cursor must not be ahead of the clock, or the driver would report no samples until the clock reaches it.
	now := uint64(time.Now().UnixMicro())
	s.lastSample[i] = min(s.lastSample[i], now)
	samples, ok := call(s, func() ([]nvml.ProcessUtilizationSample, nvml.Return) {
		all, ret := d.GetProcessUtilization(s.lastSample[i])
		if ret == nvml.ERROR_INSUFFICIENT_SIZE && len(all) == 0 || ret == nvml.ERROR_NOT_FOUND {
			return nil, nvml.SUCCESS // no new samples since the last call
		}
		return all, ret
	}, "nvmlDeviceGetProcessUtilization")
	newest := map[uint32]nvml.ProcessUtilizationSample{}
	for _, x := range samples {
		// Some drivers return uninitialised samples.
		if x.Pid == 0 || x.Pid > maxPID || x.SmUtil > 100 || x.TimeStamp > now+uint64(time.Minute/time.Microsecond) {
			continue
		}
		s.lastSample[i] = max(s.lastSample[i], x.TimeStamp)
		if x.TimeStamp >= newest[x.Pid].TimeStamp {
			newest[x.Pid] = x
		}
	}
	for pid, x := range newest {
		if !slices.Contains(ours, int(pid)) {
			load += int(x.SmUtil)
		}
	}
	return min(load, 100), ok
}

// call calls f if the library exports one of the named symbols, and reports whether the call succeeded.
func call[T any](s *Sensor, f func() (T, nvml.Return), names ...string) (v T, ok bool) {
	if !slices.ContainsFunc(names, s.hasSymbol) {
		return v, false
	}
	v, ret := f()
	return v, ret == nvml.SUCCESS
}

func (s *Sensor) hasSymbol(name string) bool {
	has, looked := s.symbols[name]
	if !looked {
		has = s.lib.Extensions().LookupSymbol(name) == nil
		s.symbols[name] = has
	}
	return has
}

func queryString(s *Sensor, f func() (string, nvml.Return), name string) string {
	v, _ := call(s, f, name)
	return v
}

func queryNumber[N int | int64, T ~int | ~int32 | ~uint32 | ~uint64](
	s *Sensor, f func() (T, nvml.Return), name string,
) N {
	if v, ok := call(s, f, name); ok {
		return N(v)
	}
	return Unknown
}

// errorString describes an NVML return code without calling nvmlErrorString, which the library may lack.
func errorString(r nvml.Return) string {
	switch r {
	case nvml.ERROR_LIBRARY_NOT_FOUND:
		return "the library cannot be loaded"
	case nvml.ERROR_DRIVER_NOT_LOADED:
		return "the kernel driver is not loaded"
	case nvml.ERROR_NO_PERMISSION:
		return "no permission"
	case nvml.ERROR_LIB_RM_VERSION_MISMATCH:
		return "library and kernel driver have different versions: reboot after a driver update"
	case nvml.ERROR_GPU_IS_LOST:
		return "a GPU has fallen off the bus"
	}
	return fmt.Sprintf("error %d", int32(r))
}
