package device_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/internal/custom/offload"
	"idlemesh/gpu/kernel"
)

// A compilingBackend spends some time in its compiler at each launch, and then some on the device.
type compilingBackend struct {
	device.Backend
	compiler           offload.CompilerUse
	compiling, running time.Duration
}

func (*compilingBackend) MaxLaunch() time.Duration { return time.Minute }

func (b *compilingBackend) LastCompiled() time.Time { return b.compiler.Last() }

func (b *compilingBackend) Launch(<-chan struct{}, []kernel.Command) error {
	end := b.compiler.Begin()
	time.Sleep(b.compiling)
	end()
	time.Sleep(b.running)
	return nil
}

func TestSlowCompilerIsNotAHungDevice(t *testing.T) {
	for name, tc := range map[string]struct {
		compiling, running, wantLostAfter time.Duration
	}{
		"a slow compiler":                {5 * time.Minute, 50 * time.Second, 0},
		"two parts that exceed a period": {59 * time.Second, 59 * time.Second, 0},
		"a hang after a slow compiler":   {150 * time.Second, time.Hour, 4 * time.Minute},
		"a compiler that never finishes": {time.Hour, 0, 10 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := device.New(&compilingBackend{Backend: cpu.New(0), compiling: tc.compiling, running: tc.running}, 0)
				defer d.Close()
				began, lostAfter := time.Now(), make(chan time.Duration, 1)
				d.OnLost(func(err error) {
					if !errors.Is(err, device.ErrHung) {
						t.Errorf("the device was lost with %v", err)
					}
					lostAfter <- time.Since(began)
				})
				s := d.Session(0, kernel.Reference{})
				defer s.Close()
				if _, err := s.Submit([]kernel.Command{{Op: kernel.Fill, M: 1, N: 1, Dst: at(alloc(t, s, 4), 0)}}); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * time.Hour)
				close(lostAfter)
				if got := <-lostAfter; got != tc.wantLostAfter {
					t.Errorf("the device was lost after %v, want %v", got, tc.wantLostAfter)
				}
			})
		})
	}
}
