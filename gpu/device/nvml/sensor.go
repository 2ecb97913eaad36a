// Package nvml reads the sensors of NVIDIA GPUs through NVML. It reports utilization, other processes, temperature,
// power, energy, ECC errors, throttling and MIG mode.
//
// It runs nothing on the GPU and does not need CUDA, so the node process may use it. Values that the driver does not
// report are Unknown, never zero. Functions that the library lacks are never called, and an unresponsive GPU does not
// hide the others. A Sensor is safe for concurrent use.
package nvml

import "errors"

// ErrNoDriver is wrapped by the error from Open when NVML cannot be loaded.
var ErrNoDriver = errors.New("no NVML driver")

// Unknown is the value of a field that the driver does not report.
const Unknown = -1

// A Sample is a reading of one GPU's sensors. The fields have the same meaning as the corresponding DCGM fields.
type Sample struct {
	Index  int // GPU index, in PCI bus order; Unknown in a sample from a GPU
	UUID   string
	Model  string
	Bus    string // PCI address, such as 00000000:65:00.0
	Memory int64  // total GPU memory in bytes
	Used   int64  // used GPU memory in bytes

	Load        int   // utilization: percent of the last sampling period in which a kernel ran
	ForeignLoad int   // part of Load caused by processes other than Idlemesh workers
	Foreign     int   // number of compute processes other than workers; excludes graphics processes
	Celsius     int   // GPU temperature
	Milliwatts  int   // current power draw
	PowerLimit  int   // milliwatts
	Energy      int64 // millijoules since the driver was loaded
	ECC         int64 // uncorrected memory errors since the driver was loaded
	MIG         int   // 1 if the GPU is partitioned with Multi-Instance GPU
	Display     int   // 1 if the GPU drives a display

	Throttle []string // current reasons for clock throttling; nil if none or unknown

	// Settled counts the non-Idlemesh processes whose GPU memory use has not grown since the previous sample.
	// ForeignLoad shows whether they are active. Settled is zero if the driver does not report per-process
	// utilization.
	Settled int
	// Held is the known GPU memory use, in bytes, of all processes other than this node's workers.
	Held uint64
	// Available is the GPU memory, in bytes, that is free or used by this node's workers. Unlike Held, it accounts for
	// memory that the driver attributes to no process. Zero means unknown.
	Available uint64
}

// throttleReasons lists the NVML clock event reason bits that slow a GPU down.
var throttleReasons = [...]struct {
	bit  uint64
	name string
}{
	{0x04, "power cap"}, {0x08, "hardware slowdown"}, {0x20, "thermal, by software"}, {0x40, "thermal, by hardware"},
	{0x80, "power brake"},
}

func throttled(bits uint64) (why []string) {
	for _, r := range throttleReasons {
		if bits&r.bit != 0 {
			why = append(why, r.name)
		}
	}
	return why
}

// OwnerUndetectable returns why the sample cannot tell the owner's work from that of workers, or "" if it can.
func (x Sample) OwnerUndetectable() string {
	switch {
	case x.MIG == 1:
		return "it is in MIG mode, which has no load per process"
	case x.Foreign == Unknown:
		return "the driver does not list its processes, as under WSL2"
	}
	return ""
}
