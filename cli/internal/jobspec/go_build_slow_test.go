//go:build slow

package jobspec

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"idlemesh/cli/internal/modelfit"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
)

// Slow: Each case runs the Go compiler.
func TestDirectoryWithStepAndEmptyMainBecomesALibrary(t *testing.T) {
	const step = "//go:wasmexport step\nfunc step() bool { return false }\n"
	for name, tc := range map[string]struct {
		source         string
		command, warns bool
	}{
		"only step":     {source: step + "func main() {} // The node does not call main."},
		"step and main": {source: step + "func main() { step() }", command: true, warns: true},
		"only init":     {source: "func init() { println() }\nfunc main() {}", command: true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, text := range map[string]string{
				"host.go":        "//go:build !wasip1\n\npackage main\nfunc main() { println() }",
				"main_wasip1.go": "package main\n" + tc.source,
			} {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			var stderr strings.Builder
			d := Options{Source: Setting{Text: dir}}
			if err := d.Load(t.Context(), term.Terminal{Err: &stderr}, new(modelfit.Fitter)); err != nil {
				t.Fatal(err, &stderr)
			}
			m, err := sandbox.Admit(d.Module)
			if err != nil || m.Command != tc.command || strings.Contains(stderr.String(), "exports step") != tc.warns {
				t.Errorf("command: %v, error: %v, stderr: %q", m.Command, err, &stderr)
			}
			upload := Options{Source: Setting{Text: term.StdinName}}
			piped := term.Terminal{In: bytes.NewReader(d.Module)}
			if err := upload.Load(t.Context(), piped, new(modelfit.Fitter)); err != nil {
				t.Errorf("without stderr: %v", err)
			}
		})
	}
}

// Slow: The runner may have to be compiled.
func TestRunnerNeedsNoneOfTheChecksThatLoadSkips(t *testing.T) {
	wasm, err := LoadBundled(t.Context(), term.Terminal{Err: new(bytes.Buffer)}, "onnx")
	if err != nil {
		t.Fatal(err)
	}
	m, err := sandbox.Admit(wasm)
	if err != nil || m.Command || sandbox.SelectsDevices(m) {
		t.Errorf("error %v, command %t, selects devices %t", err, m.Command, sandbox.SelectsDevices(m))
	}
}

// Slow: Each case runs the Go compiler.
func TestOnlyModulesThatCallMapImportItAndCarryKernels(t *testing.T) {
	const start = "package main\nimport \"idlemesh/gpu/array\"\n//idlemesh:kernel\n"
	const double = start + "func double(x int) int { return 2 * x }\n"
	for name, tc := range map[string]struct {
		source, file, refusal string
		kernel                string // is one that the module must carry; without one it must carry none
	}{
		"arrays": {source: double + `func main() {
			x, _ := array.Load("x")
			y := x.Mod(0.5).Add(x).Pow(x).ArcSin().Log2().CumSum(0).Sort(0).MatMul(x).Histogram(x).Bincount(1).BitXor(1)
			println(array.Where(y, x.With(y, y), 1).AsType(array.Int32).String())
		}`},
		"directory": {source: double + "func main() { array.Map(double, 1) }", kernel: "double"},
		"file":      {source: double + "func main() { array.Map(double, 1) }", file: "main.go", kernel: "double"},
		"refused": {
			source:  start + "func bad() int { return map[int]int{}[0] }\nfunc main() { array.Map(bad) }",
			refusal: "main.go:4: a kernel has no maps",
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(tc.source), 0o600); err != nil {
				t.Fatal(err)
			}
			d := Options{Source: Setting{Text: filepath.Join(dir, tc.file)}}
			err := d.Load(t.Context(), term.Terminal{Err: t.Output()}, new(modelfit.Fitter))
			if (err != nil) != (tc.refusal != "") || err != nil && !strings.Contains(err.Error(), tc.refusal) {
				t.Fatalf("the error is %v, want %q", err, tc.refusal)
			}
			kernels, imports := custom.Embedded(d.Module), kernel.RequestedVersion(d.Module).HasLaunch()
			carries := func(name string) bool {
				return slices.ContainsFunc(kernels, func(code []byte) bool { return bytes.Contains(code, []byte(name)) })
			}
			if imports != (tc.kernel != "") || carries(tc.kernel) != imports {
				t.Errorf("the module has %d kernels, and imports map: %t", len(kernels), imports)
			}
			if carries("double") != (tc.kernel == "double") {
				t.Error("the module carries a kernel that its program does not refer to")
			}
		})
	}
}

// Slow: The test runs the Go compiler.
func TestCompileErrorInAKernelNamesItsPlace(t *testing.T) {
	const source = "package main\nimport \"idlemesh/gpu/array\"\n//idlemesh:kernel\n" +
		"func double(x int) int { return two * x }\nfunc main() { array.Map(double, 1) }"
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	var stderr strings.Builder
	d := Options{Source: Setting{Text: dir}}
	err := d.Load(t.Context(), term.Terminal{Err: &stderr}, new(modelfit.Fitter))
	text := stderr.String()
	if err == nil || !strings.Contains(text, "main.go:4:33: undefined: two") || strings.Contains(text, "stubs") {
		t.Errorf("the error is %v, after %q", err, text)
	}
}
