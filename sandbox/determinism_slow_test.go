//go:build slow

package sandbox_test

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fmt"

	"idlemesh/sandbox"
	"idlemesh/sandbox/internal/engine"
	"idlemesh/sandbox/sandboxtest"
)

// A sample is a program that must behave identically in every run.
type sample struct {
	build  func(t *testing.T) []byte
	args   []string
	env    map[string]string
	inputs map[string]string
	tree   string // local directory whose files become inputs
}

var table = map[string]string{"table": "height,weight,same\n1.5,50,1\n1.6,60,1\n1.7,72,1\n1.9,91,1\n"}

// samples returns the modules of wasm-examples that finish within seconds.
func samples() map[string]sample {
	return map[string]sample{
		"hello": {build: buildsGo("../wasm-examples/hello")},
		"correlate, C": {
			build: builds("clang-22 --target=wasm32-wasi -O2 -Isandbox/guest/c -o OUT/m.wasm " +
				"wasm-examples/correlate/c/main.c -lm"),
			inputs: table,
		},
	}
}

// slowSamples returns the examples that are slow to compile or to interpret.
func slowSamples() map[string]sample {
	model, vocabulary := random15M(2)
	corpus := map[string]string{
		"corpus/one": "To be, or not to be.\n\nThat is the question.\n", "corpus/two": "All the world is a stage.\n",
	}
	return map[string]sample{
		"correlate, AssemblyScript": {build: builds("asc wasm-examples/correlate/assemblyscript/main.ts -O " +
			"--exportStart _start --use abort=sandbox/guest/assemblyscript/wasi/aborted -o OUT/m.wasm"),
			inputs: table},
		"correlate, Rust": {build: builds("rustc --edition 2024 --target wasm32-wasip1 -O --crate-name "+
			"idlemesh --crate-type rlib -o OUT/libidlemesh.rlib sandbox/guest/rust/src/lib.rs",
			"rustc --edition 2024 --target wasm32-wasip1 -O --extern idlemesh=OUT/libidlemesh.rlib -o "+
				"OUT/m.wasm wasm-examples/correlate/rust/main.rs"), inputs: table},
		"search": {
			build: buildsGo("../wasm-examples/search"), args: []string{"-k", "2", "what", "is", "the", "question"},
			inputs: corpus,
		},
		"sweep": {
			build: buildsGo("../wasm-examples/sweep"),
			env:   map[string]string{"MESH_SHARD_INDEX": "1", "MESH_SHARD_COUNT": "3"},
		},
		"generate": {build: buildsGo("../wasm-examples/generate"), args: []string{"-temperature", "0.5", "-steps", "3"},
			inputs: map[string]string{"model": string(model), "tokenizer": string(vocabulary)}},
	}
}

func buildsGo(pkg string, flags ...string) func(t *testing.T) []byte {
	return func(t *testing.T) []byte { return sandboxtest.Build(t, pkg, flags...) }
}

// builds returns a build function that runs commands in the repository root. The commands must produce OUT/m.wasm.
func builds(commands ...string) func(t *testing.T) []byte {
	return func(t *testing.T) []byte {
		t.Helper()
		dir := t.TempDir()
		for _, c := range commands {
			args := strings.Fields(strings.ReplaceAll(c, "OUT", dir))
			requireTool(t, args[0])
			cmd := exec.Command(args[0], args[1:]...)
			cmd.Dir = ".."
			if b, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%s: %v: %s", c, err, b)
			}
		}
		return bytesOf(t, filepath.Join(dir, "m.wasm"))
	}
}

// requireTool skips the test if an optional build tool, or its WASI target, is not installed. It probes the target with
// an empty program, so that a compile error in one of the project's guests is never mistaken for a missing tool.
func requireTool(t *testing.T, tool string) {
	t.Helper()
	if _, err := exec.LookPath(tool); err != nil {
		t.Skipf("%s is not installed; see docs/languages.md", tool)
	}
	var probe *exec.Cmd
	switch filepath.Base(tool) {
	case "clang-22":
		probe = exec.Command(tool, "--target=wasm32-wasi", "-x", "c", "-o", "probe.wasm", "-")
		probe.Stdin = strings.NewReader("int main(void) { return 0; }")
	case "rustc":
		probe = exec.Command(tool, "--target", "wasm32-wasip1", "-o", "probe.wasm", "-")
		probe.Stdin = strings.NewReader("fn main() {}")
	default:
		return
	}
	probe.Dir = t.TempDir()
	if out, err := probe.CombinedOutput(); err != nil {
		t.Skipf("%s has no WASI target; see docs/languages.md: %s", tool, out)
	}
}

// realSamples returns third-party programs. The dir parameter is the value of IDLEMESH_FOREIGN.
func realSamples(t *testing.T, dir string) map[string]sample {
	all := map[string]sample{
		"gofmt": {
			build: buildsGo("cmd/gofmt"), args: []string{"-r", "h -> host", "/in/source"},
			inputs: map[string]string{"source": string(bytesOf(t, "sandbox_test.go"))},
		},
		"s2c": {build: buildsGo("github.com/klauspost/compress/s2/cmd/s2c"),
			args:   []string{"-c", "-slower", "-cpu", "1", "/in/source"},
			inputs: map[string]string{"source": string(bytesOf(t, "sandbox_test.go"))}},
	}
	for name, f := range fromNPM {
		all[name] = sample{build: func(t *testing.T) []byte { return bytesOf(t, filepath.Join(dir, name)) },
			args: f.args, env: f.env, tree: filepath.Join(f.writeRoot(t, dir), "in")}
	}
	return all
}

// TestDeterministic runs each program compiled and interpreted, with GOMAXPROCS 1 and 2, and checks that outputs,
// fuel and transcript are identical. IDLEMESH_RUNS adds the slow programs and sets the number of runs per
// configuration. IDLEMESH_FOREIGN adds third-party programs.
//
// Slow: It builds several programs, and also runs them in the interpreter.
func TestDeterministic(t *testing.T) {
	if testing.Short() {
		t.Skip("builds modules")
	}
	runs, all := max(slowRuns(), 1), samples()
	if slowRuns() > 0 {
		maps.Copy(all, slowSamples())
	}
	if dir := os.Getenv("IDLEMESH_FOREIGN"); dir != "" {
		maps.Copy(all, realSamples(t, dir))
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		t.Run(name, func(t *testing.T) { all[name].repeat(t, runs) })
	}
}

// slowRuns returns IDLEMESH_RUNS, the number of runs of each slow program per configuration. It defaults to zero.
func slowRuns() int {
	n, _ := strconv.Atoi(os.Getenv("IDLEMESH_RUNS"))
	return n
}

func (x sample) repeat(t *testing.T, runs int) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	wasm := x.build(t)
	var first outcome
	for _, way := range []string{"compiled", "interpreted"} {
		e := newEngine(t, way == "interpreted")
		for i := range 2 * runs {
			procs := 1 + i%2
			runtime.GOMAXPROCS(procs)
			got := x.run(t, e, wasm)
			if first.outs == nil {
				first = got
			}
			if d := first.diff(got); d != "" {
				t.Fatalf("%s with GOMAXPROCS=%d, run %d: %s", way, procs, i, d)
			}
		}
	}
}

func (x sample) run(t *testing.T, e *engine.Engine, wasm []byte) outcome {
	t.Helper()
	h, s := newHost(wasm), spec(wasm)
	s.Args, s.Env, s.Record = x.args, x.env, true
	s.Inputs = map[string]sandbox.Input{}
	for path, text := range x.inputs {
		h.blobs[path] = []byte(text)
		s.Inputs[path] = sandbox.Input{Blob: path, Size: int64(len(text))}
	}
	if x.tree != "" {
		s.Inputs = inputsOf(t, h, x.tree)
	}
	s.Limits = sandbox.Limits{Memory: 1 << 30, Wall: 600_000, Output: 256 << 20, VRAM: 256 << 20}
	res := e.Run(t.Context(), s, h, nil)
	if res.End != sandbox.Exited || res.Exit != 0 || res.Usage.Fuel == 0 {
		t.Fatalf("Run = %+v: %s", res, h.out("stderr"))
	}
	d := outcome{res.Usage.Fuel, res.Usage.Work, map[string]string{}}
	for name := range h.outs {
		d.outs[name] = h.out(name)
	}
	if len(d.outs[sandbox.Transcript]) == 0 {
		t.Fatal("there is no transcript")
	}
	return d
}

// An outcome holds the results that must be equal between runs.
type outcome struct {
	fuel, work uint64
	outs       map[string]string // outputs by name, including the transcript
}

// diff describes how the other outcome differs from d, or returns "" if they are equal.
func (d outcome) diff(other outcome) string {
	if d.fuel != other.fuel || d.work != other.work {
		return fmt.Sprintf("fuel %d and work %d, want %d and %d", other.fuel, other.work, d.fuel, d.work)
	}
	if !maps.Equal(d.outs, other.outs) {
		for name := range d.outs {
			if d.outs[name] != other.outs[name] {
				return fmt.Sprintf("output %s differs", name)
			}
		}
		return "extra outputs"
	}
	return ""
}
