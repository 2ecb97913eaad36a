package cuda

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// TestAssemble checks that NVIDIA's ptxas assembles each kernel's PTX module, exactly as the driver receives it.
func TestAssemble(t *testing.T) {
	ptxas := os.Getenv("IDLEMESH_PTXAS")
	if ptxas == "" {
		t.Skip("set IDLEMESH_PTXAS to the path of ptxas to run this test")
	}
	kernels, err := modules()
	if err != nil || len(kernels) == 0 {
		t.Fatalf("%d kernels, %v", len(kernels), err)
	}
	dir := t.TempDir()
	for name, text := range kernels {
		if err := os.WriteFile(filepath.Join(dir, name+".ptx"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, arch := range []string{
		"sm_75", "sm_80", "sm_86", "sm_87", "sm_88", "sm_89", "sm_90", "sm_100", "sm_103", "sm_110", "sm_120",
	} {
		t.Run(arch, func(t *testing.T) {
			t.Parallel()
			for name := range kernels {
				cmd := exec.Command(ptxas, "--gpu-name", arch, "--warn-on-spills", "-o", arch+".cubin", name+".ptx")
				cmd.Dir = dir
				if said, err := cmd.CombinedOutput(); err != nil || len(said) > 0 {
					t.Errorf("%s: %v: %s", name, err, said)
				}
			}
			t.Logf("%s: %d kernels", arch, len(kernels))
		})
	}
}
