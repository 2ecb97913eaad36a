package proctest

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"idlemesh/cli/internal/localnode"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
)

// StartCPUProvider starts a node that joins the mesh and offers its CPU. It stores a benchmark first, which spares the
// node the seconds of measuring one.
func (m *Mesh) StartCPUProvider(name string, flags ...string) *Process {
	m.Helper()
	if _, err := os.Stat(BenchmarkFile(m.Path(name))); err != nil {
		m.Check(storeBenchmark(m.Program, m.Path(name)))
	}
	return m.StartProvider(name, append([]string{"--device", "cpu"}, flags...)...)
}

// BenchmarkFile returns the file in which a home's node keeps its benchmark.
func BenchmarkFile(home string) string {
	return filepath.Join(localnode.NodeBase(home), node.BenchFile)
}

// cpuBenchmark is the only measurement of the CPU that this process takes.
var cpuBenchmark struct {
	once   sync.Once
	result record.Signed[record.Bench]
	err    error
}

// storeBenchmark signs cpuBenchmark with a home's node key, which it creates if necessary, and stores it there.
func storeBenchmark(program, home string) error {
	cpuBenchmark.once.Do(func() { cpuBenchmark.result, cpuBenchmark.err = measureCPU(program) })
	if cpuBenchmark.err != nil {
		return cpuBenchmark.err
	}
	if err := os.MkdirAll(home, 0o700); err != nil {
		return err
	}
	key, err := identity.Open(localnode.NodeKeyFile(home))
	if err != nil {
		return err
	}
	signed, err := record.Sign(key, cpuBenchmark.result.Value)
	if err != nil {
		return err
	}
	return writeFile(BenchmarkFile(home), signed.Raw())
}

// measureCPU benchmarks this machine's CPU with the given meshctl program.
func measureCPU(program string) (none record.Signed[record.Bench], err error) {
	home, err := os.MkdirTemp("", "benchmark")
	if err != nil {
		return none, err
	}
	defer os.RemoveAll(home)
	cmd := exec.Command(program, "--home", home, "bench", "--device", "cpu", "--time", "50ms", "-o", "json")
	cmd.Stderr = new(strings.Builder)
	out, err := cmd.Output()
	if err != nil {
		return none, fmt.Errorf("meshctl bench: %w: %s", err, cmd.Stderr)
	}
	var shown struct{ Signed record.Raw }
	if err := json.Unmarshal(out, &shown); err != nil {
		return none, err
	}
	return record.Open[record.Bench](shown.Signed)
}
