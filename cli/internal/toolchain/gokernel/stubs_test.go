package gokernel

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyKernelsThatTheModuleNeverCallsBecomeStubs(t *testing.T) {
	dir := t.TempDir()
	kernels := "package main\n"
	for _, name := range []string{"mapped", "called", "passed"} {
		kernels += marker + "\nfunc " + name + "(i int) int { return i }\n"
	}
	const program = `package main
import np "idlemesh/gpu/array"
func main() { np.Map(mapped, 1); np.MapAll(mapped, 1); np.Map(called, called(1)); run(passed); panic(1) }`
	for name, text := range map[string]string{"kernels.go": kernels, "main.go": program} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	changed := Stubs(dir)
	want := strings.Replace(kernels, "mapped(i int) int {", "mapped(i int) int {"+stub, 1)
	if have := string(changed[filepath.Join(dir, "kernels.go")]); have != want || len(changed) != 1 {
		t.Errorf("the files are %s, want only %s", changed, want)
	}
}
