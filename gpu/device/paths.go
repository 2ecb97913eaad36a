package device

import (
	"errors"
	"fmt"
	"slices"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/cuda"
	"idlemesh/gpu/device/opencl"
)

// A Path describes one device on this machine and whether it can run kernels.
type Path struct {
	Device string // device name, as accepted by Open
	Opens  bool   // the device opens, and the name "auto" can select it
	Why    string // hardware description, or the reason that Opens is false
	UUID   string // of an NVIDIA GPU; Open accepts "cuda:" followed by it
}

// Paths lists the devices on this machine, best first. It opens each device, which loads the driver, so call it only
// from a short-lived process. It runs nothing on them; see Device.Check.
func Paths() []Path {
	all := probeGPUs()
	// A broken OpenCL driver can crash the process, which must not hide a working CUDA GPU.
	if !slices.ContainsFunc(all, func(p Path) bool { return p.Opens }) {
		all = append(all, listOpenCL()...)
	}
	return append(all, Path{Device: "cpu", Opens: true, Why: cpu.How()})
}

// listOpenCL returns a Path for every OpenCL device. None is selected automatically, because it may be an integrated
// GPU that is slower than the CPU, and because a node cannot detect when its owner needs it.
func listOpenCL() (all []Path) {
	devices, _ := opencl.Devices() // Most machines have no driver, which is not worth reporting.
	for n, d := range devices {
		name := fmt.Sprint("opencl:", n)
		why := "sell it with --device " + name
		if d.Unsupported != "" {
			why = d.Unsupported
		} else if !d.GPU {
			why = "it is not a GPU"
		}
		all = append(all, Path{Device: name, Why: d.Description + ": " + why})
	}
	return all
}

// probeGPUs returns a Path for every CUDA GPU, or a single Path that explains why there is none.
func probeGPUs() (all []Path) {
	for n, count := 0, cuda.Count(); ; n++ {
		p := Path{Device: fmt.Sprint("cuda:", n)}
		switch b, err := cuda.Open(n); {
		case err == nil:
			p.Opens, p.Why, p.UUID = true, b.Hardware(), b.UUID()
		case n < count || !errors.Is(err, cuda.ErrNoGPU):
			p.Why = err.Error()
		case n == 0:
			return []Path{{Device: "cuda", Why: err.Error()}}
		default:
			return all
		}
		all = append(all, p)
	}
}

// firstGPU opens the first usable GPU. It returns nil if there is none.
func firstGPU() Backend {
	for n := 0; ; n++ {
		b, err := openCUDA(n)
		if err == nil || errors.Is(err, cuda.ErrNoGPU) {
			return b
		}
	}
}

// Hardware returns a description of the device, for labelling benchmark results. It includes the chip, the core count
// and the driver version if the backend reports them.
func (d *Device) Hardware() string { return hardware(d.b) }

func hardware(b Backend) string {
	if b, ok := b.(interface{ Hardware() string }); ok {
		return b.Hardware()
	}
	return b.Info().Backend + " " + b.Info().Model
}
