package simgpu

import (
	"fmt"
	"math"
	"strings"
	"time"

	"idlemesh/gpu/device/nvml"
)

// An Owner is a fake sensor that simulates a person who periodically uses their own GPU. It has the same Read method
// as nvml.Sensor. The readings do not include load from the mesh's own tasks.
//
// The fields define the duty cycle:
//   - Since: the start of the first period
//   - Every: the length of a period
//   - Works: how long the GPU is busy at the end of each period
type Owner struct {
	Since        time.Time
	Works, Every time.Duration
	Now          func() time.Time // nil means time.Now
}

// ParseOwner parses a duty cycle of the form BUSY/PERIOD, such as 20s/2m.
func ParseOwner(s string, now time.Time) (Owner, error) {
	works, every, ok := strings.Cut(s, "/")
	w, err := time.ParseDuration(works)
	e, err2 := time.ParseDuration(every)
	if !ok || err != nil || err2 != nil || w <= 0 || e <= w {
		return Owner{},
			fmt.Errorf("invalid schedule %q: use BUSY/PERIOD, such as 20s/2m for 20 seconds of use every 2 minutes", s)
	}
	return Owner{Since: now, Works: w, Every: e}, nil
}

// Read returns the current sample of the simulated GPU.
func (o Owner) Read([]int) ([]nvml.Sample, error) {
	now := o.Now
	if now == nil {
		now = time.Now
	}
	busy := now().Sub(o.Since)%o.Every - (o.Every - o.Works) // negative while the owner is idle
	x := nvml.Sample{Model: "simulated", Memory: nvml.Unknown, Used: nvml.Unknown, PowerLimit: nvml.Unknown,
		Energy: nvml.Unknown,
		ECC:    nvml.Unknown, MIG: nvml.Unknown, Display: nvml.Unknown, Celsius: idleCelsius, Milliwatts: 30_000}
	if busy >= 0 {
		x.Load, x.ForeignLoad, x.Foreign, x.Milliwatts = 90, 90, 1, 300_000
		x.Celsius += int((busyCelsius - idleCelsius) * (1 - math.Exp(-busy.Seconds()/60)))
	}
	return []nvml.Sample{x}, nil
}

// These are the steady-state temperatures of a simulated GPU in °C. It heats up with a time constant of one minute.
const idleCelsius, busyCelsius = 35, 78
