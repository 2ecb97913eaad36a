//go:build slow && linux

package systemtest

import (
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
	"idlemesh/sandbox/sandboxtest"
)

var releaseDir = flag.String("release", "", "absolute `path` of an unpacked release archive for TestDoctor to test")

// An installation runs meshctl with nothing but the files of a release. Its environment has no Go.
type installation struct {
	mesh
	root    string
	wrapper string // a program through which meshctl runs, if any
}

// TestDoctor runs `meshctl doctor --full`.
func TestDoctor(t *testing.T) {
	t.Parallel()
	proctest.Need(t, "gcc")
	t.Run("cpu", func(t *testing.T) { install(newMesh(t)).passes("--device", "cpu") })
	t.Run("old-kernel", func(t *testing.T) { install(newMesh(t)).runUnconfined() })
	t.Run("opencl", func(t *testing.T) { install(newPoCLMesh(t)).passes("--device", "opencl:0") })
	t.Run("interpreter", func(t *testing.T) {
		m := install(newMesh(t))
		m.useInterpreter("libcuda.c")
		m.Match(m.passes("--device", "cuda:0", "--short"), "Device: PTX interpreter")
	})
	t.Run("planted", func(t *testing.T) { install(newMesh(t)).findPlantedFaults() })
}

func install(base mesh) *installation {
	m := &installation{mesh: base, root: *releaseDir}
	if m.root == "" {
		m.root = m.Path("release")
		m.tool("install", "-D", m.Program, "release/bin/meshctl")
		for _, name := range []string{"generate", "train"} {
			m.WriteFile("release/share/meshctl/"+name+".wasm", sandboxtest.Example(m, name, "-buildmode=c-shared"))
		}
	}
	m.Program = m.root + "/bin/meshctl"
	m.Timeout = time.Hour // An emulated device is slow, and doctor has limits of its own.
	m.Prepare = func(party string, cmd *exec.Cmd) {
		cmd.Env = append(sandboxtest.Environ(m),
			"HOME="+m.Path(party), "PATH="+m.root+"/bin", "LD_LIBRARY_PATH="+m.Path("lib"))
		if m.wrapper != "" {
			m.wrap(cmd, m.wrapper)
		}
	}
	return m
}

// passes requires a report that has passed, and that names neither this machine nor a path.
func (m *installation) passes(flags ...string) (report string) {
	report = m.Run("doctor", append([]string{"doctor", "--full"}, flags...)...)
	m.Log(report)
	m.Match(report, "^## Device report: passed")
	host, err := os.Hostname()
	m.Check(err)
	for _, private := range []string{host, m.Dir, m.root, os.Getenv("HOME")} {
		if private != "" && regexp.MustCompile(`(^|\W)`+regexp.QuoteMeta(private)+`(\W|$)`).MatchString(report) {
			m.Errorf("the report contains %q", private)
		}
	}
	if m.exists("doctor") {
		m.Error("doctor has created its home")
	}
	return report
}

// runUnconfined runs doctor and a job on the CPU, as on a kernel without Landlock and seccomp.
func (m *installation) runUnconfined() {
	m.wrapper = m.Path("old_kernel")
	m.tool("gcc", "-o", m.wrapper, proctest.Source(m, "sandbox/worker/testdata/old_kernel.c"))
	m.Match(m.passes("--device", "cpu", "--short"), "ran without: landlock, seccomp")
	trained := m.MustExec(m.Command(local, m.smallTraining()...))
	m.Match(trained.Stdout, "after 2 steps")
	m.Match(trained.Stderr, "lacks landlock and seccomp")
	m.Run(local, "node", "stop")
}

// useInterpreter builds a form of the PTX interpreter, which becomes the CUDA driver.
func (m *installation) useInterpreter(source string, flags ...string) {
	flags = append(flags, "-O2", "-DINTERPRETER", `-DLOG=""`, "-lm")
	m.library("libcuda.so.1", "gpu/device/cuda/testdata/interpreter/"+source, flags...)
}

// findPlantedFaults expects doctor to name a wrong fast kernel and one that crashes, and a node to give the CPU's
// results without them.
func (m *installation) findPlantedFaults() {
	m.Run(local, m.smallTraining("--output-dir", "trained")...)
	request := strings.Fields("submit generate --input model=trained/model.gguf -- -prompt The -steps 12")
	want := m.MustExec(m.Command(local, request...)).Stdout
	m.Run(local, "node", "stop")

	m.useInterpreter("planted.c", `-DWRONG="attention_tiled"`, `-DCRASHES="gemv__Q2_K"`, `-DDELAYED="attention"`)
	m.checkFailedReport()

	m.StartGateway("--parameter", "test_claims=false")
	m.AddTenant(tenant, 100)
	m.StartProvider(provider, "--device", "cuda:0", "--floor", "0")
	m.AwaitLog(provider, "turned off.*attention_tiled")
	m.Match(m.Run(provider, "node", "status"), "problem: .*attention_tiled, gemv__Q2_K")
	if d := m.devices(provider)[0]; !d.Exact || d.Offer.State != "free" {
		m.Errorf("the device is %+v, want it exact and free", d)
	}
	equal(m, "the text", m.MustExec(m.Command(tenant, request...)).Stdout, want)
}

func (m *installation) checkFailedReport() {
	out, err := m.Try("doctor", "doctor", "--full", "--short", "--device", "cuda:0", "-o", "json")
	if err == nil {
		m.Fatalf("doctor passed: %s", out)
	}
	var report struct {
		Result  string
		First   string `json:"first_differing_kernel"`
		Checks  []struct{ Check, State string }
		Kernels []struct {
			Name  string
			Wrong bool
		} `json:"fast_kernels"`
	}
	m.Check(json.Unmarshal([]byte(out), &report))
	equal(m, "the result", report.Result, "failed")
	equal(m, "the first differing kernel", report.First, "gemv__Q2_K")
	var wrong []string
	for _, k := range report.Kernels {
		if k.Wrong {
			wrong = append(wrong, k.Name)
		}
	}
	equal(m, "the wrong kernels", strings.Join(wrong, " "), "gemv__Q2_K attention_tiled")
	for _, c := range report.Checks {
		if c.State == "fail" && c.Check != "conformance" && c.Check != "self-test" {
			m.Errorf("the check %s failed too", c.Check)
		}
	}
}
