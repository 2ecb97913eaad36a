//go:build slow

package custom

import (
	"encoding/json"
	"os"
	"os/exec"
	"testing"

	"idlemesh/gpu/device/internal/custom/trial"
)

func TestCPUGivesWasmtimesBytes(t *testing.T) {
	if exec.Command("python3", "-c", "import wasmtime").Run() != nil {
		t.Skip("requires the Python package wasmtime")
	}
	reference := exec.CommandContext(t.Context(), "python3", "testdata/wasmtime_reference.py")
	reference.Stderr = os.Stderr
	requests, _ := reference.StdinPipe()
	replies, _ := reference.StdoutPipe()
	if err := reference.Start(); err != nil {
		t.Fatal(err)
	}
	defer reference.Wait()
	defer requests.Close()
	b, encoder, decoder := newCPU(t), json.NewEncoder(requests), json.NewDecoder(replies)
	compare := func(name any, c trial.Case) {
		var want struct {
			trial.Result
			FirstTrap int64
		}
		if err := encoder.Encode(c); err != nil {
			t.Fatal(err)
		}
		got, err := c.Run(b)
		if err == nil {
			err = decoder.Decode(&want)
		}
		if err != nil {
			t.Fatalf("%v: %v", name, err)
		}
		item, fault := got.Report.Fault()
		if (fault == 0) != (want.FirstTrap < 0) || fault != 0 && int64(item) != want.FirstTrap {
			t.Fatalf("%v: item %d has fault %#x, and Wasmtime's first trap is in %d", name, item, fault, want.FirstTrap)
		}
		want.Report = got.Report
		if difference := got.Compare(want.Result); difference != "" {
			t.Fatalf("%v: %s", name, difference)
		}
	}
	for _, c := range trial.EveryInstruction() {
		compare("every instruction", c)
	}
	for seed := *firstSeed; seed < *firstSeed+*kernels; seed++ {
		compare(seed, trial.Generate(seed))
	}
}
