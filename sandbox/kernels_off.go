package sandbox

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"idlemesh/sandbox/frame"
)

// A device keeps its faulty fast kernels in a file in Config.Dir, until its driver or the kernels change.

// kernelsOff is the content of that file.
type kernelsOff struct {
	// Hardware and FastKernels identify the device model and the code of its fast kernels, as in the workers' Hello.
	Hardware    string `json:"hardware"`
	FastKernels string `json:"fast_kernels"`
	// Changed is when a kernel was last turned off.
	Changed time.Time `json:"changed"`
	// Reasons says why each kernel is off.
	Reasons map[string]string `json:"off"`
	// Compiler says how the device's compiler of own kernels has failed, or is empty.
	Compiler string `json:"own_kernels_off,omitempty"`
	// HasPassed says that this compiler has passed its test.
	HasPassed bool `json:"own_kernels_tested,omitempty"`
	// Blamed names the own kernels that it has compiled wrongly, from the oldest on.
	Blamed []string `json:"own_kernels_blamed,omitempty"`
}

// These limits keep the list of disabled kernels small enough for a Setup frame, even if an untrusted worker names
// them.
const maxKernelsOff = 200

var kernelName = regexp.MustCompile(`^\w{1,48}$`)

// TurnOff disables a fast kernel on the device for all workers that start from now on, and stops the idle workers. It
// reports whether the kernel was on. A pool with a Config.Dir remembers this for later pools.
func (d *Device) TurnOff(kernel, why string) bool {
	return d.changeKernelsOff(func(off *kernelsOff) bool { return off.add(kernel, why, time.Now()) })
}

func (off *kernelsOff) add(kernel, why string, at time.Time) bool {
	if _, isOff := off.Reasons[kernel]; isOff || len(off.Reasons) >= maxKernelsOff || !kernelName.MatchString(kernel) {
		return false
	}
	if off.Reasons == nil {
		off.Reasons = map[string]string{}
	}
	off.Reasons[kernel], off.Changed = why, at
	return true
}

func (d *Device) turnOn(kernels []string) {
	d.changeKernelsOff(func(off *kernelsOff) bool {
		for _, name := range kernels {
			delete(off.Reasons, name)
		}
		return len(kernels) > 0
	})
}

// TurnedOff returns the fast kernels that are turned off, each with the reason.
func (d *Device) TurnedOff() map[string]string {
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	return maps.Clone(d.off.Reasons)
}

// LastTurnOff returns when a kernel was last turned off, or the zero time. Earlier benchmarks are out of date.
func (d *Device) LastTurnOff() time.Time {
	d.p.mu.Lock()
	defer d.p.mu.Unlock()
	return d.off.Changed
}

// noteHardware turns all kernels on again if a worker has found another GPU, driver or set of kernels.
func (d *Device) noteHardware(hello frame.Hello) {
	if hello.FastKernels == "" && !hello.Driver { // The name "auto" opens the CPU while the GPU is missing.
		return
	}
	d.changeKernelsOff(func(off *kernelsOff) bool {
		was := *off
		off.Hardware, off.FastKernels = hello.Hardware, hello.FastKernels
		isSame := was.Hardware == off.Hardware && was.FastKernels == off.FastKernels
		if isSame || was.Hardware+was.FastKernels == "" {
			return false
		}
		off.HasPassed, off.Blamed = false, nil
		if len(was.Reasons) == 0 && was.Compiler == "" {
			return was.HasPassed || len(was.Blamed) > 0
		}
		off.Reasons, off.Compiler, off.Changed = nil, "", time.Now()
		return true
	})
}

// changeKernelsOff calls change to edit the list of disabled kernels, and returns whether change reports a change. If
// it does, the device's workers are replaced and the list is stored.
func (d *Device) changeKernelsOff(change func(*kernelsOff) bool) bool {
	d.offFile.Lock()
	defer d.offFile.Unlock()
	d.p.mu.Lock()
	changed := change(&d.off)
	if changed {
		d.isolateUntil = time.Time{}
		d.replaceWorkersLocked()
	}
	off := d.off // Only the holder of offFile changes the map.
	d.p.mu.Unlock()
	if changed && d.p.cfg.Dir != "" {
		if err := off.store(d.kernelsOffFile()); err != nil {
			d.p.cfg.Log.Warn("cannot remember which kernels are turned off", "err", err)
		}
	}
	return changed
}

func (d *Device) kernelsOffFile() string {
	name := sha256.Sum256([]byte(cmp.Or(d.name, "auto")))
	return filepath.Join(d.p.cfg.Dir, fmt.Sprintf("kernels-off-%x.json", name[:8]))
}

// store replaces the file. A crash of the machine may damage it, which costs only another fault.
func (off kernelsOff) store(path string) error {
	text, err := json.MarshalIndent(off, "", "  ")
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o700)
	}
	if err == nil {
		err = os.WriteFile(path+".new", text, 0o600)
	}
	if err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// loadKernelsOff reads the list that an earlier pool has stored. It must run before the device is in use.
func (d *Device) loadKernelsOff() {
	if d.p.cfg.Dir == "" {
		return
	}
	var stored kernelsOff
	text, err := os.ReadFile(d.kernelsOffFile())
	if err == nil {
		err = json.Unmarshal(text, &stored)
	}
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			d.p.cfg.Log.Warn("cannot read which kernels are turned off; all are tried again", "err", err)
		}
		return
	}
	d.off = kernelsOff{Hardware: stored.Hardware, FastKernels: stored.FastKernels, Changed: stored.Changed}
	d.off.Compiler, d.off.HasPassed = stored.Compiler, stored.HasPassed
	for _, name := range stored.Blamed {
		d.off.blame(name)
	}
	for name, why := range stored.Reasons {
		d.off.add(name, why, stored.Changed)
	}
}

// turnedOffOnLocked returns the value of frame.Setup.Off for a worker with the given devices.
func turnedOffOnLocked(devices []*Device) (names string) {
	off := map[string]string{}
	for _, d := range devices {
		maps.Copy(off, d.off.Reasons)
	}
	for _, name := range slices.Sorted(maps.Keys(off)) {
		names += name + "\n"
	}
	return names
}
