package kernel

// Measured holds a device's benchmark results. Every field is a rate per second.
type Measured struct {
	FLOPS     uint64 `cbor:"1,keyasint"` // float32 operations per second in a large GEMM
	Bandwidth uint64 `cbor:"2,keyasint"` // bytes of device memory that a GEMV reads per second
	// Tokens is the decode speed in thousandths of a token per second. The benchmark uses a Q8 model with 1.1e9
	// weights, at position 256.
	Tokens uint64 `cbor:"3,keyasint"`
	Write  uint64 `cbor:"4,keyasint"` // bytes per second copied from the host to the device
	Read   uint64 `cbor:"5,keyasint"` // bytes per second copied from the device to the host
}

// A Choice says whether a GPU runs one of its fast kernels in place of the plain one.
type Choice struct {
	Name string `cbor:"1,keyasint" json:"name"`
	Used bool   `cbor:"2,keyasint" json:"used"`
	// Speedup is the plain kernel's time divided by the fast one's. It is zero if the fast kernel failed.
	Speedup float64 `cbor:"3,keyasint" json:"speedup"`
	Reason  string  `cbor:"4,keyasint,omitempty" json:"reason,omitempty"` // why the kernel is not used
	// Wrong is set if the kernel ran and disagreed with the plain one, which is a bug in it or in the driver.
	Wrong bool `cbor:"5,keyasint,omitempty" json:"wrong,omitempty"`
}

// A Report describes how a device runs its kernels.
type Report struct {
	// Inexact says how the device failed its self-test. It is empty if the device reproduces the golden vectors.
	Inexact string `cbor:"1,keyasint,omitempty" json:"inexact,omitempty"`
	// Choices is empty for a device without fast kernels.
	Choices []Choice `cbor:"2,keyasint,omitempty" json:"fast_kernels,omitempty"`
	Ratios  []Ratio  `cbor:"3,keyasint,omitempty" json:"ratios,omitempty"`
	// Skipped lists the workloads of training that Ratios lacks.
	Skipped []SkippedWorkload `cbor:"4,keyasint,omitempty" json:"skipped_workloads,omitempty"`
}

// A SkippedWorkload is a benchmark that a device is too slow or too small for.
type SkippedWorkload struct {
	Name   string `cbor:"1,keyasint" json:"name"`
	Reason string `cbor:"2,keyasint" json:"reason"`
}

// A Ratio compares the speed of some kernels with a baseline on the same device. Speeds are in Unit per second.
type Ratio struct {
	Name         string `cbor:"1,keyasint" json:"name"`
	Unit         string `cbor:"2,keyasint" json:"unit"` // FLOP or B
	Speed        uint64 `cbor:"3,keyasint" json:"speed"`
	Baseline     uint64 `cbor:"4,keyasint" json:"baseline"` // zero if it is unavailable
	BaselineName string `cbor:"5,keyasint" json:"baseline_name"`
}
