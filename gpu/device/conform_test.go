package device

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

const plantedKernel = "gemv__Q4_K"

// A plantedBackend is a CPU with one fast kernel, which leaves out the commands that skips selects.
type plantedBackend struct {
	*cpu.Backend
	tuner simt.Tuner
	skips func(kernel.Command) bool
}

// plantedTrials runs the tuner's trials, in which the fast kernel takes half the time.
type plantedTrials struct{ *plantedBackend }

func newPlanted(t *testing.T, skips func(kernel.Command) bool) *plantedBackend {
	b := &plantedBackend{Backend: cpu.New(0), skips: skips}
	b.tuner = simt.Tuner{Plan: &simt.Plan{}, Device: plantedTrials{b}, Prepare: func(name string) error {
		if name != plantedKernel {
			return errors.New("it is absent")
		}
		return nil
	}}
	t.Cleanup(func() { b.Close() })
	return b
}

func (b *plantedBackend) Info() kernel.Info {
	return kernel.Info{Backend: "planted", VRAM: cpu.DefaultVRAM, Simulated: true}
}

func (b *plantedBackend) WithTuner(f func(*simt.Tuner)) { f(&b.tuner) }

func (b *plantedBackend) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	b.tuner.Tune(cmds)
	return plantedTrials{b}.Launch(stop, cmds)
}

func (b plantedTrials) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	return b.Backend.Launch(stop, slices.DeleteFunc(slices.Clone(cmds), func(c kernel.Command) bool {
		return b.tuner.KernelFor(&c) == plantedKernel && b.skips(c)
	}))
}

func (b plantedTrials) TimeLaunches(cmds []kernel.Command, times int) (time.Duration, error) {
	took := time.Duration(times) * time.Second
	if !b.tuner.Plan.Fast[plantedKernel] {
		took *= 2
	}
	return took, b.Launch(nil, cmds)
}

func always(kernel.Command) bool { return true }
func never(kernel.Command) bool  { return false }

func TestConformNamesTheWrongFastKernel(t *testing.T) {
	var verdicts []Verdict
	d := New(newPlanted(t, always), 0)
	if err := d.Conform(0, true, func(Step) {}, func(v Verdict) { verdicts = append(verdicts, v) }); err != nil {
		t.Fatal(err)
	}
	for _, v := range verdicts {
		planted := v.Kernel == plantedKernel
		if (v.Failed > 0) != planted || (v.Cases == 0) != (v.Fast && !planted) ||
			(v.Unavailable != "") != (v.Cases == 0) {
			t.Errorf("%+v", v)
		}
	}
	if want := len(kernel.AllSpecs()) + 1 + len(simt.FastNames()); len(verdicts) != want {
		t.Errorf("%d verdicts, want %d", len(verdicts), want)
	}
}

func choiceOf(t *testing.T, d *Device) kernel.Choice {
	t.Helper()
	r, err := d.SelfTest(true, func(Step) {})
	if err != nil || r.Inexact != "" {
		t.Fatalf("the self-test: %v, %s", err, r.Inexact)
	}
	return r.Choices[slices.IndexFunc(r.Choices, func(c kernel.Choice) bool { return c.Name == plantedKernel })]
}

func TestWrongFastKernelCostsOnlyItself(t *testing.T) {
	t.Run("a right kernel is used", func(t *testing.T) {
		if c := choiceOf(t, New(newPlanted(t, never), 0)); !c.Used {
			t.Errorf("%+v", c)
		}
	})
	t.Run("wrong only in a shape that its trial lacks", func(t *testing.T) {
		b := newPlanted(t, func(c kernel.Command) bool { return c.M == 3 })
		if c := choiceOf(t, New(b, 0)); c.Used || !c.Wrong {
			t.Errorf("%+v", c)
		}
	})
	t.Run("wrong only after an earlier process has chosen it", func(t *testing.T) {
		b := newPlanted(t, always)
		b.tuner.Earlier = []kernel.Choice{{Name: plantedKernel, Used: true, Speedup: 2}}
		if c := choiceOf(t, New(b, 0)); c.Used || !c.Wrong {
			t.Errorf("%+v", c)
		}
	})
	t.Run("a kernel that is turned off never runs", func(t *testing.T) {
		d := New(newPlanted(t, func(kernel.Command) bool { t.Error("it ran"); return false }), 0)
		d.TurnOff(plantedKernel)
		if c := choiceOf(t, d); c.Used {
			t.Errorf("%+v", c)
		}
	})
}

func TestLockstepNamesTheFirstDifferingKernel(t *testing.T) {
	for _, wrong := range []bool{false, true} {
		b := newPlanted(t, func(kernel.Command) bool { return wrong })
		b.tuner.Set(kernel.Choice{Name: plantedKernel, Used: true})
		c := selftest.NewCase("layer", selftest.Ordinary)
		linear := selftest.Linear(kernel.Q4K, kernel.Chain, 1, 256, 256)
		linear.A = c.Add(kernel.Command{Op: kernel.RMSNorm, M: 1, N: 256}).Dst
		// The last command overwrites the first one's result, so only a prefix of the list shows which is at fault.
		c.Add(kernel.Command{Op: kernel.Softmax, M: 1, N: 256, Dst: linear.A, A: c.Add(linear).Dst})
		_, err := c.Run(New(b, 0).Lockstep().b)
		if (err != nil) != wrong || wrong && !strings.HasPrefix(err.Error(), plantedKernel+" differs from the CPU") {
			t.Errorf("with a wrong kernel %v: %v", wrong, err)
		}
	}
}

// A decayingBackend flips a bit in the nth read.
type decayingBackend struct {
	Backend
	nth int
}

func (b *decayingBackend) Read(h kernel.Buffer, off uint64, p []byte) error {
	err := b.Backend.Read(h, off, p)
	if len(p) == loadChunk {
		if b.nth--; b.nth == 0 {
			p[len(p)-1] ^= 1
		}
	}
	return err
}

func TestLoadTestComparesInnerBuffersOnTheDevice(t *testing.T) {
	b := &decayingBackend{cpu.New(0), 0}
	defer b.Close()
	out, err := b.Alloc(2 * loadChunk)
	if err != nil {
		t.Fatal(err)
	}
	load := &loadTest{b: b, out: out, progress: func(Step) {}}
	if err := errors.Join(load.fill(t.Context(), 3), load.verify(t.Context())); err != nil {
		t.Fatal(err)
	}
	if reads := -b.nth; reads != 2*loadBuffer/loadChunk {
		t.Errorf("the host has read %d chunks, want those of two buffers", reads)
	}
	lastWord := make([]byte, 4)
	errRead := b.Read(load.buffers[1], loadBuffer-4, lastWord)
	lastWord[0] ^= 1
	if err := errors.Join(errRead, b.Write(load.buffers[1], loadBuffer-4, lastWord)); err != nil {
		t.Fatal(err)
	}
	if err := load.compareOnDevice(1); err == nil || !strings.Contains(err.Error(), "248 MiB into") {
		t.Errorf("got %v, want a change in the last chunk of the second buffer", err)
	}
}

func TestLoadTestFindsAChangedBit(t *testing.T) {
	for nth, says := range map[int]string{0: "", 3: "16 MiB into"} {
		d := New(&decayingBackend{cpu.New(0), nth}, 0)
		load, err := d.LoadTest(t.Context(), 0, loadBuffer, func(Step) {})
		if (err == nil) != (says == "") || err != nil && !strings.Contains(err.Error(), says) ||
			load != (Load{Filled: loadBuffer, Rounds: 1}) {
			t.Errorf("got %+v and %v, want %q", load, err, says)
		}
		d.Close()
	}
}
