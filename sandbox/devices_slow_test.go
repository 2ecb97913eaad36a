//go:build slow

package sandbox_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/gpu/device"
	ledger "idlemesh/ledger/record"
	"idlemesh/sandbox"
)

// A run on two devices computes and costs what it does on one. Its transcript replays, also after it has been resumed.
//
// Slow: It builds a Go guest of its own, and compiles it to machine code.
func TestRunOnTwoDevices(t *testing.T) {
	if testing.Short() {
		t.Skip("builds a Go guest")
	}
	wasm := buildsGo("../wasm-examples/eigen", "-buildmode=c-shared")(t)
	if m, err := sandbox.Admit(wasm); err != nil || !sandbox.SelectsDevices(m) {
		t.Errorf("the module's imports are not recognised: %v", err)
	}
	p := openPool(t, sandbox.Config{Devices: []string{"sim:t4", "sim:l4", "sim:a100"}, Dir: t.TempDir()})
	run := func(on ledger.DeviceSet, resume []byte) (*savingHost, sandbox.Result) {
		h, s := &savingHost{testHost: newHost(wasm)}, spec(wasm)
		s.Args, s.Record, s.Every, s.Limits.Wall = []string{"64", "8"}, true, 1, 600_000
		h.blobs["shot"], s.Resume = resume, sandbox.Input{Blob: "shot", Size: int64(len(resume))}
		res, err := p.ExecuteOn(t.Context(), "alice", on, s, h)
		if err != nil || res.End != sandbox.Exited || !strings.HasSuffix(h.out("stdout"), "eigenvalue is 2.1161\n") {
			t.Fatalf("on %v: %+v, %v\n%s%s", on, res, err, h.out("stdout"), h.out("stderr"))
		}
		return h, res
	}
	_, one := run(ledger.FirstDevice, nil)
	h, two := run(ledger.DevicesOf(1, 2), nil)
	if !strings.HasPrefix(h.out("stdout"), "rows 0 to 31 are on l4\nrows 32 to 63 are on a100\n") ||
		two.Usage.FLOP != one.Usage.FLOP {
		t.Errorf("%d FLOP on two devices and %d on one:\n%s", two.Usage.FLOP, one.Usage.FLOP, h.out("stdout"))
	}
	from := h.snapshots[3]
	resumed, rest := run(ledger.DevicesOf(0, 1), from.bytes)
	if resumed.out(sandbox.Transcript) != h.out(sandbox.Transcript) || from.used.FLOP+rest.Usage.FLOP != two.Usage.FLOP {
		t.Errorf("resuming changed the transcript, or the usage: %+v after %+v", rest.Usage, from.used)
	}
	for _, device := range []string{device.Replay, "cpu"} {
		again, err := replay(t, openPool(t, sandbox.Config{Device: device}), wasm, []byte(h.out(sandbox.Transcript)))
		if err != nil || again.out("stdout") != h.out("stdout") {
			t.Errorf("replay on %s: %v", device, err)
		}
	}
}

// A failure is an error, and not a result that a tenant would pay for. It names the device and spares the other one.
//
// Slow: it starts several workers.
func TestDeviceFailureIsNotTheRunsFault(t *testing.T) {
	for _, condition := range []string{"broken", "full", "hung"} {
		t.Run(condition, func(t *testing.T) {
			dir := t.TempDir()
			p := openPool(t, sandbox.Config{Devices: []string{fakeGPU + t.TempDir(), fakeGPU + dir}})
			file, wasm := filepath.Join(dir, condition), filling(7, 0).wasm()
			if err := os.WriteFile(file, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			s := spec(wasm)
			s.Limits.Wall = 1000
			res, err := p.ExecuteOn(t.Context(), "alice", ledger.DevicesOf(1), s, newHost(wasm))
			if fault, ok := errors.AsType[*sandbox.DeviceError](err); !ok || fault.Device != 1 {
				t.Errorf("got %+v, %v, want a failure of device 1", res, err)
			}
			if res, err := p.Execute(t.Context(), "alice", spec(wasm), newHost(wasm)); err != nil ||
				res.End != sandbox.Exited {
				t.Errorf("on the other device: %+v, %v", res, err)
			}
			if _, err := p.Devices()[1].Check(t.Context()); err == nil {
				t.Error("the device passed a check")
			}
			if err := os.Remove(file); err != nil {
				t.Fatal(err)
			}
			if _, err := p.Devices()[1].Check(t.Context()); err != nil {
				t.Errorf("after the recovery: %v", err)
			}
		})
	}
}
