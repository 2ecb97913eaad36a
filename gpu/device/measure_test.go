package device_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
)

// TestMeasure runs the shortest possible benchmark and checks that every result is set and all memory is freed.
func TestMeasure(t *testing.T) {
	d := device.New(cpu.New(256<<20), 0)
	var steps []device.Step
	m, err := d.Measure(t.Context(), 1, func(s device.Step) { steps = append(steps, s) })
	if err != nil {
		t.Fatal(err)
	}
	if m.FLOPS == 0 || m.Bandwidth == 0 || m.Tokens == 0 || m.Write == 0 || m.Read == 0 {
		t.Errorf("Measure = %+v, want every field nonzero", m)
	}
	for i, s := range steps {
		if s.Done != i || s.Total != 5 || s.Name == "" {
			t.Errorf("step %d is %+v", i, s)
		}
	}
	if b, err := d.Session(0, ref).Alloc(256 << 20); err != nil {
		t.Errorf("Measure leaked device memory: %v %v", b, err)
	}
	t.Logf("%+v", m)
}

func TestMeasureStopsOnCancelOrLowMemory(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	d := device.New(cpu.New(256<<20), 0)
	_, err := d.Measure(ctx, time.Millisecond, func(s device.Step) {
		if s.Done == 2 {
			cancel()
		}
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("Measure = %v, want context.Canceled", err)
	}
	if _, err := device.New(cpu.New(1<<20), 0).Measure(t.Context(), 1, nil); !errors.Is(err, device.ErrQuota) {
		t.Errorf("Measure on a 1 MiB device = %v, want ErrQuota", err)
	}
}
