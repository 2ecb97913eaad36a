package localnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"

	"idlemesh/cli/internal/term"
	"idlemesh/gpu/device/nvml"
	"idlemesh/ledger/record"
	"idlemesh/mesh/node"
	"idlemesh/mesh/provider"
	"idlemesh/sandbox/frame"
)

// ErrNoSuchGPU means that a device name matches none of the GPUs that the driver lists.
var ErrNoSuchGPU = errors.New("no such GPU")

var deviceName = regexp.MustCompile(`^(auto|cpu|sim:[^,]+|(cuda|opencl):\d{1,4}|GPU-[0-9a-f-]{36})$`)

// IsCUDA reports whether a device name is cuda:N or the UUID of an NVIDIA GPU.
func IsCUDA(name string) bool {
	return strings.HasPrefix(name, "cuda:") || strings.HasPrefix(name, "GPU-")
}

// CheckDevices validates the value of --device for a node: one device, or several GPUs separated by commas.
func CheckDevices(list string) error {
	names := strings.Split(list, ",")
	simulated := func(name string) bool { return strings.HasPrefix(name, "sim:") }
	for i, name := range names {
		switch {
		case !deviceName.MatchString(name):
			return term.Usage("meshctl doctor",
				"--device: invalid device %q: use auto, cpu, cuda:N, opencl:N or sim:MODEL, or the UUID of a GPU", name)
		case len(names) > record.MaxDevices:
			return term.Usage("", "--device: a node sells at most %d devices", record.MaxDevices)
		case len(names) > 1 && (name == "auto" || name == "cpu"):
			return term.Usage("", "--device: %s cannot be combined with other devices", name)
		case simulated(name) != simulated(names[0]):
			return term.Usage("", "--device: simulated and real GPUs cannot be combined")
		case !simulated(name) && slices.Contains(names[:i], name):
			return term.Usage("", "--device: %s is named twice", name)
		}
	}
	return nil
}

// FindGPUs resolves the value of --device to a list in the same syntax, in which each NVIDIA GPU is called cuda:N. The
// value "auto" selects all of them. It fails unless one of them works. A GPU that opens but fails its check stays in
// the list, because the node sells it once it recovers.
func FindGPUs(ctx context.Context, want string, log *slog.Logger) (string, error) {
	paths, err := Paths(ctx)
	if err != nil {
		return "", err
	}
	if paths[0].Device == "cuda" { // The driver does not work, or has no GPU.
		return "", errors.New(paths[0].Why)
	}
	names := strings.Split(want, ",")
	if want == "auto" {
		names = cudaNames(paths, func(frame.Path) bool { return true })
	}
	var found []string
	var why error
	works := false
	for _, name := range names {
		i := slices.IndexFunc(paths, func(p frame.Path) bool { return p.Device == name || p.UUID == name })
		switch {
		case !IsCUDA(name):
			found = append(found, name)
			continue
		case i < 0:
			return "", fmt.Errorf("%w: %s", ErrNoSuchGPU, name)
		case slices.Contains(found, paths[i].Device): // The GPU is named both by its index and by its UUID.
		case paths[i].Opens || paths[i].UUID != "":
			found, works = append(found, paths[i].Device), works || paths[i].Opens
		case want != "auto":
			return "", errors.New(paths[i].Why)
		case len(names) > 1:
			log.Warn("GPU skipped", "gpu", name, "why", paths[i].Why)
		}
		if !paths[i].Opens && (why == nil || TooOld(why)) {
			why = errors.New(paths[i].Why)
		}
	}
	if !works {
		return "", cmp.Or(why, ErrNoSuchGPU)
	}
	return strings.Join(found, ","), nil
}

func cudaNames(paths []frame.Path, keep func(frame.Path) bool) (names []string) {
	for _, p := range paths {
		if IsCUDA(p.Device) && keep(p) && len(names) < record.MaxDevices {
			names = append(names, p.Device)
		}
	}
	return names
}

// SetDevices configures a node to sell the devices in a list that FindGPUs returned, each with its sensor. The last
// argument is the value of --owner, which applies to the first device.
func SetDevices(ctx context.Context, cfg *node.Config, list, owner string) (err error) {
	if err := CheckDevices(list); err != nil {
		return err
	}
	names := strings.Split(list, ",")
	var paths []frame.Path
	if slices.ContainsFunc(names, IsCUDA) {
		if paths, err = probePool().List(ctx); err != nil {
			return err
		}
	}
	addDevices(cfg, names, paths)
	sensors := sync.OnceValue(func() *nvml.Sensor { return openNVML(cfg.Log) })
	for i := range cfg.Devices {
		d := &cfg.Devices[i]
		if IsCUDA(d.Name) && owner == "" {
			d.Sensor = gpuSensor(sensors(), d.Name, d.UUID)
		} else if d.Sensor, err = SensorOf(d.Name, owner, cfg.Log); err != nil {
			return err
		}
		cfg.Workers.Slots = max(cfg.Workers.Slots, int(cfg.Policy.For(d.Name, d.UUID).Slots))
		owner = ""
	}
	return nil
}

// addDevices adds devices without sensors. Workers open an NVIDIA GPU by its UUID, because the indexes shift when a GPU
// falls off the bus.
func addDevices(cfg *node.Config, names []string, paths []frame.Path) {
	for _, name := range names {
		d, open := provider.Device{Name: name}, name
		if i := slices.IndexFunc(paths, func(p frame.Path) bool { return p.Device == name && p.UUID != "" }); i >= 0 {
			d.UUID, open = paths[i].UUID, "cuda:"+paths[i].UUID
		}
		cfg.Devices, cfg.Workers.Devices = append(cfg.Devices, d), append(cfg.Workers.Devices, open)
	}
}

// useAllGPUs lets a node that a command starts for its own job use every GPU.
func useAllGPUs(ctx context.Context, cfg *node.Config) {
	if !cfg.Provider || cfg.Workers.Device != "" || len(cfg.Workers.Devices) > 0 || CountGPUs() < 2 {
		return
	}
	paths, _ := probePool().List(ctx) // Without the list, a worker picks the first GPU that opens.
	addDevices(cfg, cudaNames(paths, func(p frame.Path) bool { return p.Opens }), paths)
}
