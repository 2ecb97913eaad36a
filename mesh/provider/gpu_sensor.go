package provider

import (
	"fmt"

	"idlemesh/gpu/device/nvml"
	"idlemesh/mesh/provider/policy"
)

// A GPUSensor is the Sensor of one NVIDIA GPU. It selects the sample with its UUID or, if that is empty, the
// one with its Index, which is the GPU's position in PCI bus order.
type GPUSensor struct {
	Sensors interface {
		Read(ours []int) ([]nvml.Sample, error)
	}
	Index int
	UUID  string
}

// Read implements Sensor.
func (c GPUSensor) Read(ours []int) (policy.SensorReading, error) {
	all, err := c.Sensors.Read(ours)
	if err != nil {
		return policy.SensorReading{}, err
	}
	for _, x := range all {
		if c.UUID == "" && x.Index == c.Index || c.UUID != "" && x.UUID == c.UUID {
			return policy.SensorReading{
				Processes: x.Foreign - x.Settled, Held: x.Held, Load: x.ForeignLoad, Celsius: x.Celsius,
				Watts: watts(x.Milliwatts), Available: x.Available, Used: uint64(max(x.Used, 0)),
				Device: c.deviceSensors(x),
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

func (c GPUSensor) deviceSensors(x nvml.Sample) *policy.DeviceSensors {
	if x.UUID == "" {
		return nil
	}
	s := &policy.DeviceSensors{UUID: x.UUID, Utilization: x.Load, Milliwatts: x.Milliwatts, Millijoules: x.Energy,
		Errors: x.ECC, Throttled: len(x.Throttle) > 0}
	if d, ok := c.Sensors.(interface{ Driver() string }); ok {
		s.Driver = d.Driver()
	}
	return s
}
