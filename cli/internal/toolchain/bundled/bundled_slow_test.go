//go:build slow

package bundled

import (
	"os"
	"os/exec"
	"testing"
)

// Slow: It builds every bundled module.
func TestEmbeddedSourcesCompileOutsideTheRepository(t *testing.T) {
	dir := t.TempDir()
	if err := sourceTree().Write(dir); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("go", "build", "-trimpath", "-mod=readonly")
	for _, name := range Names() {
		cmd.Args = append(cmd.Args, "./wasm-examples/"+name)
	}
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOOS=wasip1", "GOARCH=wasm", "GOWORK=off")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
