package convnet_test

import (
	"errors"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/wasm-examples/digits/internal/convnet"
	"idlemesh/wasm-examples/digits/internal/samples"
)

func session(t *testing.T, vram uint64) *device.Session {
	s := device.New(cpu.New(0), 0).Session(vram, kernel.Reference{})
	t.Cleanup(func() { s.Close() })
	return s
}

func TestSmallDevice(t *testing.T) {
	if _, err := convnet.Train(session(t, 4096), samples.Draw(6, 1), 1, 1,
		func(int, float64) {}); !errors.Is(err, device.ErrQuota) {
		t.Errorf("on 4 KiB: %v, want ErrQuota", err)
	}
}
