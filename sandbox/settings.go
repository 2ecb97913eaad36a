package sandbox

import (
	"cmp"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/sandbox/frame"
	"idlemesh/sandbox/internal/sharedcode"
)

// The settings type holds what a pool's owner can change while the pool runs. A worker keeps the settings with which it
// has started, and is replaced once it is idle.
type settings struct {
	threads    uint32 // see SetThreads
	cpuMemory  uint64 // see SetCPUMemory
	background bool   // see SetBackground
}

// SetThreads limits the CPU threads of the workers that start from now on, and stops the idle ones. Zero means no
// limit. On Linux, all workers share that many CPUs. Elsewhere, each worker may use that many.
func (p *Pool) SetThreads(n uint32) {
	p.changeSettings(func(s *settings) { s.threads = n })
}

// SetCPUMemory sets the bytes of device memory that all workers on a CPU share. Zero means that they share none. Each
// worker may allocate all of it, or Config.CPUMemory if that is set and smaller, so that no run fails because of
// another tenant. The caller keeps the total: it watches MemoryUses, and cancels runs.
func (p *Pool) SetCPUMemory(bytes uint64) {
	p.changeSettings(func(s *settings) { s.cpuMemory = bytes })
}

// SetBackground says whether workers run at low CPU and disk priority. Workers that benchmark the device or test its
// kernels never do, because they are brief, and their results should not depend on other programs.
func (p *Pool) SetBackground(yields bool) {
	yields = yields && !sharedcode.Enabled() // Tests run beside other tests, which would starve their workers.
	p.changeSettings(func(s *settings) { s.background = yields })
}

// changeSettings applies change to the pool's settings. If they differ afterwards, it stops the spare and idle workers,
// which have the old ones.
func (p *Pool) changeSettings(change func(*settings)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	was := p.settings
	change(&p.settings)
	if p.settings == was {
		return
	}
	for _, d := range p.devices {
		d.dropSparesLocked()
	}
	for p.dropOldestLocked(^record.DeviceSet(0)) {
	}
}

// configure gives a new worker the current settings, and adds them to its Setup. A dedicated worker runs in the
// background only if its Setup asks for that too.
func (p *Pool) configure(w *worker, s *frame.Setup) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w.settings, w.generation = p.settings, generationLocked(w.devices)
	s.Off, s.Blamed = turnedOffOnLocked(w.devices), blamedOnLocked(w.devices)
	for _, d := range w.devices {
		if left := time.Until(d.isolateUntil); left > 0 && !s.Measures {
			s.Isolate = max(s.Isolate, uint32(left.Milliseconds()))
		}
	}
	s.Threads, s.CPUMemory = p.settings.threads, p.cfg.CPUMemory
	s.Background = p.settings.background && (s.Background || !s.Measures)
	if shared := p.settings.cpuMemory; shared > 0 {
		s.CPUMemory = min(cmp.Or(s.CPUMemory, shared), shared)
		s.SharesMemory = true
	}
	w.off, w.yields = s.Off, s.Background
	w.isolateUntil = time.Now().Add(time.Duration(s.Isolate) * time.Millisecond)
}

// isOutdatedLocked reports whether the settings or its devices' kernels have changed since a worker was started, or
// its directory has gone.
func (p *Pool) isOutdatedLocked(w *worker) bool {
	return w != nil && (w.settings != p.settings || w.generation != generationLocked(w.devices) || w.hasLostDir())
}

func generationLocked(devices []*Device) (sum int) {
	for _, d := range devices {
		sum += d.generation
	}
	return sum
}
