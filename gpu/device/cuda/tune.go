package cuda

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
	"unsafe"

	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/kernel"
)

// A trialDevice lets the tuner launch commands while Launch holds b.running.
type trialDevice struct{ *Backend }

func (d trialDevice) Launch(_ <-chan struct{}, cmds []kernel.Command) error { return d.launch(cmds) }

// TimeLaunches implements selftest.Timer.
func (d trialDevice) TimeLaunches(cmds []kernel.Command, times int) (time.Duration, error) {
	if size := d.gpu.cacheSize(); size > 0 && isDecodeMatmul(cmds) {
		return d.timeCold(cmds, times, size)
	}
	wait, err := d.enqueue(cmds, times)
	if err != nil {
		return 0, err
	}
	return wait()
}

// choicesFile returns the file that holds the tuner's decisions for this GPU, driver and set of kernels, or "" if there
// is none. It lies in the driver's JIT cache, which a node keeps for each GPU and copies for each worker.
func (b *Backend) choicesFile() string {
	dir := os.Getenv("CUDA_CACHE_PATH")
	if dir == "" {
		return ""
	}
	key := sha256.Sum256(append([]byte(b.uuid+b.description), compressedPTX...))
	return filepath.Join(dir, fmt.Sprintf("idlemesh-choices-%x.json", key[:8]))
}

// loadChoices returns the stored decisions. Without a valid file there are none, and the tuner makes its own.
func (b *Backend) loadChoices() (all []kernel.Choice) {
	if text, err := os.ReadFile(b.choicesFile()); err != nil || json.Unmarshal(text, &all) != nil {
		return nil
	}
	return all
}

// StoreChoices decides on every fast path, so that later processes with the same CUDA_CACHE_PATH need no trials. It
// does nothing if that variable is not set.
func (b *Backend) StoreChoices() error {
	file := b.choicesFile()
	if file == "" {
		return nil
	}
	all, err := b.Choices(func(int, int, string) {})
	if err != nil {
		return err
	}
	// A trial that did not finish may have had a passing cause, such as a lack of memory.
	text, err := json.Marshal(slices.DeleteFunc(all, func(c kernel.Choice) bool { return c.Speedup == 0 && !c.Wrong }))
	return errors.Join(err, os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, text, 0o600))
}

// prepareFastPath loads what the named fast path needs.
func (b *Backend) prepareFastPath(name string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if name == simt.Graphs {
		if !b.gpu.graphs.supported {
			return errors.New("the driver is older than CUDA 11.4")
		}
		return nil
	}
	_, err := b.compile(name)
	return err
}

// Choices tries every fast path that has not been tried, or that an earlier process has rejected, and returns the
// decisions. It calls report before each.
func (b *Backend) Choices(report func(done, total int, name string)) (all []kernel.Choice, err error) {
	// The context lasts only while a buffer exists.
	h, err := b.Alloc(1)
	if err != nil {
		return nil, err
	}
	defer b.Free(h)
	b.running.Lock()
	defer b.running.Unlock()
	names := simt.FastNames()
	b.tuner.RetryRejected()
	for i, name := range names {
		report(i, len(names), name)
		all = append(all, b.tuner.Choose(name))
	}
	return all, nil
}

// WithTuner calls f while nothing is launched. The backend must have a buffer if f prepares or runs a kernel.
func (b *Backend) WithTuner(f func(*simt.Tuner)) {
	b.running.Lock()
	defer b.running.Unlock()
	f(&b.tuner)
}

// PeakBandwidth returns the memory's theoretical bandwidth in bytes per second, or zero if the driver does not say.
func (b *Backend) PeakBandwidth() uint64 {
	const attributeMemoryClockRate, attributeMemoryBusWidth = 36, 37
	var kilohertz, bits int32
	var r result
	r.then(b.gpu.deviceGetAttribute, uintptr(unsafe.Pointer(&kilohertz)), attributeMemoryClockRate, uintptr(b.gpu.handle))
	r.then(b.gpu.deviceGetAttribute, uintptr(unsafe.Pointer(&bits)), attributeMemoryBusWidth, uintptr(b.gpu.handle))
	if r != success {
		return 0
	}
	return 2 * 1000 * uint64(kilohertz) * uint64(bits) / 8 // There are two transfers per cycle.
}
