//go:build slow

package sandbox_test

import (
	"strings"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

// Slow: it measures a device.
func TestMeasure(t *testing.T) {
	p := sandbox.NewPool(sandbox.Config{VRAM: 256 << 20})
	var names []string
	hello, b, err := p.Measure(t.Context(), time.Millisecond, func(m frame.Measured) {
		names = append(names, m.Name)
		if len(p.Processes()) != 1 {
			t.Errorf("Processes = %v during a measurement, want one", p.Processes())
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	var m kernel.Measured
	if err := cbor.Unmarshal(b, &m); err != nil || m.FLOPS == 0 || m.Tokens == 0 || len(names) != 5 ||
		hello.Hardware == "" {
		t.Errorf("measured %+v, %v, on %q, steps %q", m, err, hello.Hardware, names)
	}
	if n := len(p.Processes()); n != 0 {
		t.Errorf("%d workers are left", n)
	}
	paths, err := p.Paths(t.Context())
	if err != nil || len(paths) == 0 || paths[len(paths)-1].Device != "cpu" || !paths[len(paths)-1].Opens {
		t.Errorf("Paths = %+v, %v, want cpu last", paths, err)
	}
	small := sandbox.NewPool(sandbox.Config{VRAM: 1 << 20})
	if _, _, err := small.Measure(t.Context(), time.Millisecond, nil); err == nil ||
		!strings.Contains(err.Error(), "quota") {
		t.Errorf("a device of a megabyte: %v", err)
	}
}

// TestHardwareHasOneName checks that a worker reports the same hardware name with and without its OS sandbox.
// Benchmarks run without the sandbox and are looked up by this name, so a mismatch would make their results unusable.
//
// Slow: it starts several workers.
func TestHardwareHasOneName(t *testing.T) {
	p := sandbox.NewPool(sandbox.Config{VRAM: 256 << 20})
	defer closePool(t, p)
	measured, _, err := p.Measure(t.Context(), time.Millisecond, nil)
	if err != nil {
		t.Fatal(err)
	}
	if sells, err := p.Probe(t.Context()); err != nil || sells.Hardware != measured.Hardware {
		t.Errorf("measuring worker reports %q, confined worker %q, %v", measured.Hardware, sells.Hardware, err)
	}
}
