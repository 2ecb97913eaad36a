package convnet_test

import (
	"errors"
	"testing"

	"idlemesh/gpu"
	"idlemesh/gpu/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/wasm-examples/digits/convnet"
	"idlemesh/wasm-examples/digits/samples"
)

func session(t *testing.T, vram uint64) *gpu.Session {
	s := gpu.New(cpu.New(0), 0).Session(vram, kernel.Reference{})
	t.Cleanup(func() { s.Close() })
	return s
}

func TestSmallDevice(t *testing.T) {
	if _, err := convnet.Train(session(t, 4096), samples.Draw(6, 1), 1, 1,
		func(int, float64) {}); !errors.Is(err, gpu.ErrQuota) {
		t.Errorf("on 4 KiB: %v, want ErrQuota", err)
	}
}
