package record

import (
	"fmt"
	"math"
)

// A Class names the resource that limits a job's kernels in the roofline model. The zero Class stands for any mix.
type Class uint8

// Classes of kernels. The numbers are stored in the log and must never change.
const (
	MemoryBound  Class = iota + 1 // limited by memory bandwidth, as in decoding
	ComputeBound                  // limited by arithmetic, as in prefill and training
)

var classes = [...]string{"mixed", MemoryBound: "memory", ComputeBound: "compute"}

// ParseClass reads a class's name.
func ParseClass(s string) (Class, error) {
	for c, name := range classes {
		if name == s {
			return Class(c), nil
		}
	}
	return 0, fmt.Errorf("%q is not a class of kernels: want memory, compute or mixed", s)
}

// String returns the class's name.
func (c Class) String() string {
	if c > ComputeBound {
		return fmt.Sprintf("class %d", uint8(c))
	}
	return classes[c]
}

// MarshalText returns the class's name.
func (c Class) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// UnmarshalText reads the class's name.
func (c *Class) UnmarshalText(b []byte) (err error) {
	*c, err = ParseClass(string(b))
	return err
}

// maxClassGain limits a device's speed for one class to a multiple of its speed for any mix, which is the only speed
// that challenges test.
const maxClassGain = 4

// SpeedFor returns the advertised device's speed for one class of kernels, in thousandths of the reference GPU's. If
// the advertised speed is below the benchmark's, the result is lower in the same proportion.
func (a Advert) SpeedFor(c Class, p Params) uint32 {
	if a.Bench == nil || c == 0 {
		return a.Device.Speed
	}
	b, speed := a.Bench.Value, uint64(a.Device.Speed)
	measured := MulDiv(b.FLOPS, 1000, p.FLOPS)
	if c == MemoryBound {
		measured = MulDiv(b.Bandwidth, 1000, p.Bandwidth)
	}
	return uint32(min(max(MulDiv(measured, speed, uint64(b.Speed(p))), speed), maxClassGain*speed, math.MaxUint32))
}
