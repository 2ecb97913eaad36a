package kernel

import (
	"errors"
	"slices"
)

// A Precision selects the arithmetic of large linear layers. Both settings are exact. It implements flag.Value.
type Precision uint8

// These are the settings of Precision.
const (
	Float32Precision Precision = iota
	Int8Precision              // large products use GemmRotated
)

// PrecisionUsage is the help text for a flag of type Precision.
const PrecisionUsage = "arithmetic of large linear layers: float32 (the default) or int8"

var precisionNames = [...]string{"float32", "int8"}

// String returns the setting's name.
func (p Precision) String() string { return precisionNames[min(p, Int8Precision)] }

// Set parses the name of a setting.
func (p *Precision) Set(name string) error {
	i := slices.Index(precisionNames[:], name)
	if i < 0 {
		return errors.New("use float32 or int8")
	}
	*p = Precision(i)
	return nil
}

// IsLargeProduct reports whether Int8Precision applies to a product of these sizes. In a thinner one, such as that of a
// LoRA adapter, quantizing the operands would take longer than the integers save.
func IsLargeProduct(m, n, k int) bool {
	const shortest = 128
	return min(m, n, k) >= shortest
}
