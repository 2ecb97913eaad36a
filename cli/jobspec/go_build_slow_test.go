//go:build slow

package jobspec

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"idlemesh/cli/term"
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
			if err := LoadModule(t.Context(), term.Terminal{Err: &stderr}, &d); err != nil {
				t.Fatal(err, &stderr)
			}
			m, err := sandbox.Admit(d.Module)
			if err != nil || m.Command != tc.command || strings.Contains(stderr.String(), "exports step") != tc.warns {
				t.Errorf("command: %v, error: %v, stderr: %q", m.Command, err, &stderr)
			}
			upload := Options{Source: Setting{Text: term.StdinName}}
			if err := LoadModule(t.Context(), term.Terminal{In: bytes.NewReader(d.Module)}, &upload); err != nil {
				t.Errorf("without stderr: %v", err)
			}
		})
	}
}

// Slow: The runner may have to be compiled.
func TestRunnerNeedsNoneOfTheChecksThatLoadModuleSkips(t *testing.T) {
	wasm, err := LoadBundled(t.Context(), term.Terminal{Err: new(bytes.Buffer)}, onnxModule)
	if err != nil {
		t.Fatal(err)
	}
	m, err := sandbox.Admit(wasm)
	if err != nil || m.Command || sandbox.SelectsDevices(m) {
		t.Errorf("error %v, command %t, selects devices %t", err, m.Command, sandbox.SelectsDevices(m))
	}
}
