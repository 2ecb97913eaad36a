package sandbox_test

import (
	"context"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/internal/engine"
)

func newEngine(t testing.TB, interpreter bool) *engine.Engine {
	t.Helper()
	return newEngineWith(t, interpreter, func(a engine.Accelerator) engine.Accelerator { return a })
}

// newEngineWith passes each run's session through wrap.
func newEngineWith(t testing.TB, interpreter bool, wrap func(engine.Accelerator) engine.Accelerator) *engine.Engine {
	t.Helper()
	dev, err := device.Open("cpu", 0)
	if err != nil {
		t.Fatal(err)
	}
	e, err := engine.New(t.Context(), engine.Config{
		Dir: machineCode, Interpreter: interpreter, Info: dev.Info(), Ran: "test" + sandbox.WASIVersion,
	},
		func(vram uint64, ref kernel.Reference) engine.Accelerator { return wrap(dev.Session(vram, ref)) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := e.Close(context.Background()); err != nil {
			t.Error(err)
		}
		if err := dev.Close(); err != nil {
			t.Error(err)
		}
	})
	return e
}
