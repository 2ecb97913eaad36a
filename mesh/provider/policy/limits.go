package policy

import (
	"fmt"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// Limits bound how much of its machine a node uses. A zero field means no limit.
type Limits struct {
	Disk             uint64 // bytes of inputs, outputs, snapshots and compiled modules
	Upload, Download uint64 // bytes per second
	Threads          uint32 // CPU threads of all workers together
	// Memory is the device memory in bytes that a CPU sells to all tenants together. Zero lets the node decide.
	Memory uint64
}

const (
	// minDisk leaves room for a small job with the default limit on outputs.
	minDisk = 2e9
	// minMemory and maxMemory bound the memory for sale, so that a forgotten unit is noticed.
	minMemory, maxMemory = 64 << 20, 1 << 50
	// minRate is 1 Mbit/s in bytes per second. Peers give up on a transfer that is much slower.
	minRate = 125_000
	// maxTransfer is the longest that a task's download or upload may take. A gateway waits an hour for both.
	maxTransfer = 30 * time.Minute
	// defaultOutput is the limit on a task's outputs, in bytes, if its job sets none.
	defaultOutput = 1 << 30
)

// CodeCache returns the bytes of Disk that are for compiled modules, or zero without a limit.
func (l Limits) CodeCache() uint64 { return min(l.Disk/8, 1<<30) }

// Data returns the bytes of Disk that are for inputs, outputs and snapshots, or zero without a limit.
func (l Limits) Data() uint64 { return l.Disk - l.CodeCache() }

// OutputLimit returns the most bytes that a task may write.
func OutputLimit(task record.Limits) uint64 {
	if task.Output == 0 {
		return defaultOutput
	}
	return task.Output
}

// Admit returns nil if the limits allow a task that has the node to itself. Its inputs have the given number of bytes,
// of which the node must download those that are missing.
//
// Most tasks write a small part of the default limit on outputs. The upload rate therefore counts only against a job
// that has raised that limit.
func (l Limits) Admit(task record.Limits, inputs, missing uint64) error {
	output := OutputLimit(task)
	seconds := uint64(maxTransfer / time.Second)
	switch {
	case l.Disk > 0 && (inputs > l.Data() || output > l.Data()-inputs):
		return fmt.Errorf("%w: the task needs disk for %s of inputs and up to %s of outputs, and the node allows %s",
			ErrRefused, humanize.Size(inputs), humanize.Size(output), humanize.Size(l.Data()))
	case l.Download > 0 && missing/l.Download > seconds:
		return fmt.Errorf("%w: %s of inputs would take more than %v to download at %s",
			ErrRefused, humanize.Size(missing), maxTransfer, humanize.BitRate(l.Download))
	case l.Upload > 0 && output > defaultOutput && output/l.Upload > seconds:
		return fmt.Errorf("%w: %s of outputs would take more than %v to upload at %s",
			ErrRefused, humanize.Size(output), maxTransfer, humanize.BitRate(l.Upload))
	}
	return nil
}

// limitsFile is the value of the key limits.
type limitsFile struct {
	Disk     *yamlValue[byteSize]   `yaml:"disk"`
	Upload   *yamlValue[byteRate]   `yaml:"upload"`
	Download *yamlValue[byteRate]   `yaml:"download"`
	Threads  *yamlValue[uint32]     `yaml:"threads"`
	Memory   *yamlValue[memorySize] `yaml:"memory"`
}

type (
	byteSize   uint64
	memorySize uint64
	byteRate   uint64 // bytes per second
)

func (f limitsFile) limits() Limits {
	return Limits{
		Disk: uint64(f.Disk.or(0)), Upload: uint64(f.Upload.or(0)), Download: uint64(f.Download.or(0)),
		Threads: f.Threads.or(0), Memory: uint64(f.Memory.or(0)),
	}
}

func parseSize(s string) (byteSize, error) {
	n, err := humanize.ParseSize(s)
	if n > 0 && n < minDisk {
		return 0, fmt.Errorf("invalid size %q: use at least 2GB, such as 20GiB, or 0 for no limit", s)
	}
	return byteSize(n), err
}

func parseMemory(s string) (memorySize, error) {
	n, err := humanize.ParseSize(s)
	if n > 0 && n < minMemory || n > maxMemory {
		return 0, fmt.Errorf("invalid size %q: use 64MiB to 1PiB, such as 8GiB, or 0 for half of the machine's memory", s)
	}
	return memorySize(n), err
}

func parseRate(s string) (byteRate, error) {
	n, err := humanize.ParseRate(s)
	if n > 0 && n < minRate {
		return 0, fmt.Errorf("invalid rate %q: use at least 1Mbit/s, such as 10Mbit/s or 2MB/s, or 0 for no limit", s)
	}
	return byteRate(n), err
}
