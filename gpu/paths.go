package gpu

import (
	"errors"
	"fmt"
	"strings"

	"idlemesh/gpu/cpu"
	"idlemesh/gpu/cuda"
	"idlemesh/gpu/kernel"
)

// A Path describes one device on this machine and whether it can run kernels.
type Path struct {
	Device string // device name, as accepted by Open
	Opens  bool
	Why    string // hardware description, or the reason the device failed to open
}

// Paths lists the devices on this machine, best first. It opens each device to probe it, which loads the driver, so
// call it only from a short-lived process.
func Paths() []Path { return append(probeGPUs(), Path{Device: "cpu", Opens: true, Why: cpu.How()}) }

// probeGPUs returns a Path for every GPU, or a single Path that explains why there is none.
func probeGPUs() (all []Path) {
	for n := 0; ; n++ {
		b, err := openCUDA(n)
		if errors.Is(err, cuda.ErrNoGPU) {
			if n == 0 {
				all = append(all, Path{Device: "cuda", Why: err.Error()})
			}
			return all
		}
		p := Path{Device: fmt.Sprint("cuda:", n)}
		if err == nil {
			p.Why, err = hardware(b), smokeTest(b)
			_ = b.Close()
		}
		if p.Opens = err == nil; err != nil {
			p.Why = strings.TrimPrefix(p.Why+": "+err.Error(), ": ")
		}
		all = append(all, p)
	}
}

// smokeTest runs a trivial kernel to check that b works.
func smokeTest(b Backend) error {
	h, err := b.Alloc(4)
	if err != nil {
		return err
	}
	return b.Launch(nil, []kernel.Command{{Op: kernel.Fill, M: 1, N: 1, Dst: kernel.Operand{Buffer: h}}})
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
