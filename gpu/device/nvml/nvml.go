package nvml

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// A Sensor monitors all NVIDIA GPUs on this machine. It is safe for concurrent use. Its methods block if the driver
// hangs.
type Sensor struct {
	// Worker reports whether pid is an Idlemesh worker started by another node or command on this machine. Such
	// processes are excluded from Sample.Foreign and Sample.ForeignLoad. The function may be nil. Set it before the
	// first Read.
	Worker func(pid int) bool

	mu         sync.Mutex
	lib        driver
	lastSample map[deviceKey]uint64 // timestamp of the newest process utilization sample, in µs

	procs map[deviceKey]map[int]gpuProcess // keyed by device, then by PID
}

// A deviceKey identifies a GPU by its UUID or, if the driver reports none, by its index.
type deviceKey struct {
	uuid  string
	index int
}

func (x *Sample) key() deviceKey {
	if x.UUID != "" {
		return deviceKey{uuid: x.UUID}
	}
	return deviceKey{index: x.Index}
}

// Open loads NVML from the file lib, or from the system library path if lib is empty. The caller must close the
// Sensor. The error wraps ErrNoDriver if there is no working driver.
func Open(lib string) (*Sensor, error) {
	d, err := loadDriver(lib)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoDriver, err)
	}
	if ret := d.init(); ret != success {
		return nil, fmt.Errorf("%w: cannot initialize NVML: %s", ErrNoDriver, ret)
	}
	return &Sensor{lib: d, lastSample: map[deviceKey]uint64{}, procs: map[deviceKey]map[int]gpuProcess{}}, nil
}

// Close unloads the library.
func (s *Sensor) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ret := s.lib.shutdown(); ret != success {
		return fmt.Errorf("close NVML: %s", ret)
	}
	return nil
}

// Driver returns the driver version, or "" if it is unknown.
func (s *Sensor) Driver() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return text(s.lib.version())
}

// Read samples every GPU, skipping those that are unreachable. The argument lists the PIDs of this node's workers.
func (s *Sensor) Read(ours []int) ([]Sample, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, ret := s.lib.deviceCount()
	if ret != success {
		return nil, fmt.Errorf("count GPUs: %s", ret)
	}
	var all []Sample
	for i := range n {
		if d, ret := s.lib.deviceByIndex(i); ret == success {
			all = append(all, s.sample(i, d, ours))
		}
	}
	return all, nil
}

// A GPU is a Sensor restricted to one GPU. Reading it leaves the other GPUs' utilization samples for their own readers.
type GPU struct {
	Sensor *Sensor
	UUID   string
}

// Driver is like Sensor.Driver.
func (g GPU) Driver() string { return g.Sensor.Driver() }

// Read is like Sensor.Read, but returns exactly one sample or an error.
func (g GPU) Read(ours []int) ([]Sample, error) {
	g.Sensor.mu.Lock()
	defer g.Sensor.mu.Unlock()
	d, ret := g.Sensor.lib.deviceByUUID(g.UUID)
	if ret != success {
		return nil, fmt.Errorf("find %s: %s", g.UUID, ret)
	}
	return []Sample{g.Sensor.sample(Unknown, d, ours)}, nil
}

func (s *Sensor) sample(i int, d device, ours []int) Sample {
	x := Sample{
		Index: i, Model: text(d.name()), UUID: text(d.uuid()), Memory: Unknown, Used: Unknown,
		Load:       number[int](d.utilization()),
		Celsius:    number[int](d.temperature()),
		Milliwatts: number[int](d.powerUsage()),
		PowerLimit: number[int](d.powerLimit()),
		Energy:     number[int64](d.energy()),
		ECC:        number[int64](d.uncorrectedECCErrors()),
		MIG:        number[int](d.migMode()),
		Display:    number[int](d.displayActive()),
	}
	if m, ret := d.memory(); ret == success {
		x.Memory, x.Used = int64(m.total), int64(m.used)
		x.Available = max(m.free, 1)
	}
	if p, ret := d.pciAddress(); ret == success {
		x.Bus = fmt.Sprintf("%08x:%02x:%02x.0", p.domain, p.bus, p.device)
	}
	if bits, ret := d.throttleReasons(); ret == success {
		x.Throttle = throttled(bits)
	}
	s.processes(&x, d, ours)
	return x
}

// foreignUtilization returns the total GPU utilization, in percent, of all processes except those with the given
// PIDs. It uses the newest sample of each process.
func (s *Sensor) foreignUtilization(i deviceKey, d device, ours []int) (load int, ok bool) {
	// The cursor must not be ahead of the clock, or the driver would report no samples until the clock reaches it.
	now := uint64(time.Now().UnixMicro())
	s.lastSample[i] = min(s.lastSample[i], now)
	samples, ret := d.processUtilization(s.lastSample[i])
	if ret == errInsufficientSize && len(samples) == 0 || ret == errNotFound {
		samples, ret = nil, success // There are no new samples since the last call.
	}
	newest := map[uint32]utilizationSample{}
	for _, x := range samples {
		// Some drivers return uninitialised samples.
		if x.pid == 0 || x.pid > maxPID || x.percent > 100 || x.time > now+uint64(time.Minute/time.Microsecond) {
			continue
		}
		s.lastSample[i] = max(s.lastSample[i], x.time)
		if x.time >= newest[x.pid].time {
			newest[x.pid] = x
		}
	}
	for pid, x := range newest {
		if !slices.Contains(ours, int(pid)) {
			load += int(x.percent)
		}
	}
	return min(load, 100), ret == success
}

// text returns the result of a query, or "" if it failed.
func text(v string, ret status) string {
	if ret != success {
		return ""
	}
	return v
}

// number returns the result of a query, or Unknown if it failed.
func number[N int | int64, T uint32 | uint64](v T, ret status) N {
	if ret != success {
		return Unknown
	}
	return N(v)
}
