package localnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/gpu/device/cuda"
	"idlemesh/gpu/device/nvml"
	"idlemesh/gpu/device/simgpu"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/provider"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// SensorOf returns the sensor that detects when the machine's owner needs the device back. The sensor uses NVML for a
// real GPU, or follows the --owner schedule for a simulated GPU. SensorOf returns nil if the device has no sensor.
func SensorOf(device, owner string, log *slog.Logger) (provider.Sensor, error) {
	kind, _, _ := strings.Cut(device, ":")
	switch {
	case owner != "" && kind != "sim":
		return nil, term.Usage("", "node run: --owner requires a simulated device; use it with --device sim:MODEL")
	case owner != "":
		o, err := parseOwner(owner)
		if err != nil {
			return nil, term.Usage("", "node run: --owner: %v", err)
		}
		log.Warn("the owner of this device is simulated", "works", o.Works, "every", o.Every)
		return provider.GPUSensor{Sensors: o}, nil
	case kind == "opencl":
		log.Warn("OpenCL has no sensors, so your own work will not reclaim the GPU; use meshctl node pause")
		return nil, nil
	}
	if _, isGPU := GPUIndex(device); !isGPU {
		return nil, nil
	}
	return gpuSensor(openNVML(log), device, ""), nil
}

// openNVML returns nil if NVML is unavailable. Otherwise the handle stays open until the process exits.
func openNVML(log *slog.Logger) *nvml.Sensor {
	s, err := nvml.Open("")
	if err != nil {
		log.Warn("GPU sensors are unavailable, so your own work will not reclaim the GPU; use meshctl node pause",
			"err", err)
		return nil
	}
	s.Worker = sandbox.IsWorker
	return s
}

// gpuSensor returns the sensor of a CUDA device. CUDA and NVML need not number GPUs alike, so the index in the name is
// used only if the driver reports no UUID.
func gpuSensor(s *nvml.Sensor, name, uuid string) provider.Sensor {
	n, _ := GPUIndex(name)
	switch {
	case s == nil:
		return nil
	case uuid == "":
		return provider.GPUSensor{Sensors: s, Index: n}
	}
	return provider.GPUSensor{Sensors: nvml.GPU{Sensor: s, UUID: uuid}, UUID: uuid}
}

// GPUIndex parses a device name of the form cuda:N.
func GPUIndex(device string) (n int, ok bool) {
	which, ok := strings.CutPrefix(device, "cuda:")
	n, err := strconv.Atoi(which)
	return n, ok && err == nil
}

// FindGPU is like FindGPUs, but returns only the first name.
func FindGPU(ctx context.Context, want string) (string, error) {
	names, err := FindGPUs(ctx, want, slog.New(slog.DiscardHandler))
	first, _, _ := strings.Cut(names, ",")
	return first, err
}

// TooOld reports whether a worker rejected a GPU or its driver as too old, which retrying cannot fix.
func TooOld(why error) bool { return strings.Contains(why.Error(), cuda.ErrOld.Error()) }

// CountGPUs returns the number of NVIDIA GPUs in this machine, working or not. It asks the driver and falls back to
// scanning the PCI bus.
func CountGPUs() (n int) {
	if found, err := DescribeGPUs(); err == nil && len(found) > 0 {
		return len(found)
	}
	devices, _ := filepath.Glob("/sys/bus/pci/devices/*")
	for _, d := range devices {
		vendor, _ := os.ReadFile(d + "/vendor")
		class, _ := os.ReadFile(d + "/class")
		// 0x10de is NVIDIA's PCI vendor ID, and class 0x03 is a display controller.
		if string(vendor) == "0x10de\n" && strings.HasPrefix(string(class), "0x03") {
			n++
		}
	}
	return n
}

// Paths lists the devices on which workers could run kernels, best first.
func Paths(ctx context.Context) ([]frame.Path, error) {
	return probePool().Paths(ctx)
}

// ListPaths is like Paths, but runs nothing on the devices.
func ListPaths(ctx context.Context) ([]frame.Path, error) {
	return probePool().List(ctx)
}

// Inspect is like Paths, but also fills in Path.Denied. It reports whether NVML lists a worker under another process ID
// than its own, so that a node would take its tasks for its owner's work.
func Inspect(ctx context.Context) (paths []frame.Path, foreignPIDs bool, err error) {
	list := func() []int { return nil }
	if s, err := nvml.Open(""); err == nil {
		defer s.Close()
		list = s.ComputePIDs
	}
	var found atomic.Bool
	before := list()
	paths, err = probePool().Inspect(ctx, func(_ string, worker int) {
		unknown := func(pid int) bool { return !slices.Contains(before, pid) && !sandbox.IsWorker(pid) }
		if now := list(); !slices.Contains(now, worker) && slices.ContainsFunc(now, unknown) {
			found.Store(true)
		}
	})
	return paths, found.Load(), err
}

func probePool() *sandbox.Pool {
	return sandbox.NewPool(sandbox.Config{Log: slog.New(slog.DiscardHandler), Device: "cpu"})
}

// DescribeGPUs returns a one-line description of each NVIDIA GPU in this machine.
func DescribeGPUs() (found []string, err error) {
	all, err := SampleGPUs()
	for _, x := range all {
		found = append(found, DescribeGPU(x))
	}
	return found, err
}

// SampleGPUs reads the sensors of each NVIDIA GPU in this machine.
func SampleGPUs() ([]nvml.Sample, error) {
	s, err := nvml.Open("")
	if err != nil {
		return nil, err
	}
	all, err := s.Read(nil)
	return all, errors.Join(err, s.Close())
}

// DescribeGPU formats one GPU's sample, omitting values that the driver does not report.
func DescribeGPU(x nvml.Sample) string {
	text := x.Model
	if x.Memory > 0 {
		text += " " + humanize.Size(uint64(x.Memory))
	}
	if x.Celsius != nvml.Unknown {
		text += fmt.Sprintf(", %d °C", x.Celsius)
	}
	if x.Foreign > 0 {
		text += fmt.Sprintf(", %d processes", x.Foreign)
	}
	if x.MIG == 1 {
		text += ", in MIG mode"
	}
	if x.ECC > 0 {
		text += fmt.Sprintf(", %d ECC errors", x.ECC)
	}
	if len(x.Throttle) > 0 {
		text += ", throttled: " + strings.Join(x.Throttle, ", ")
	}
	return text
}

// parseOwner parses the BUSY/PERIOD of --owner. Package simgpu reads only Go's spelling of a duration.
func parseOwner(schedule string) (simgpu.Owner, error) {
	if first, second, ok := strings.Cut(schedule, "/"); ok {
		busy, errBusy := humanize.ParseDuration(first)
		period, errPeriod := humanize.ParseDuration(second)
		if err := cmp.Or(errBusy, errPeriod); err != nil {
			return simgpu.Owner{}, err
		}
		schedule = busy.String() + "/" + period.String()
	}
	return simgpu.ParseOwner(schedule, time.Now())
}
