package provider

import (
	"fmt"

	"idlemesh/gpu/nvml"
	"idlemesh/mesh/policy"
)

// A GPUSensor is the Sensor of one NVIDIA GPU. Index is the GPU's position in PCI bus order.
type GPUSensor struct {
	Sensors interface {
		Read(ours []int) ([]nvml.Sample, error)
	}
	Index int
}

// Read implements Sensor.
func (c GPUSensor) Read(ours []int) (policy.SensorReading, error) {
	all, err := c.Sensors.Read(ours)
	if err != nil {
		return policy.SensorReading{}, err
	}
	for _, x := range all {
		if x.Index == c.Index {
			return policy.SensorReading{
				Processes: x.Foreign - x.Settled, Held: x.Held, Load: x.ForeignLoad, Celsius: x.Celsius,
				Watts: watts(x.Milliwatts),
			}, nil
		}
	}
	return policy.SensorReading{}, fmt.Errorf("GPU %d is not responding", c.Index)
}

func watts(mw int) int {
	if mw == nvml.Unknown {
		return policy.Unknown
	}
	return mw / 1000
}
