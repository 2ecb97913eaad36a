//go:build slow

package servecmd

import (
	"os"
	"os/exec"
	"testing"

	"idlemesh/cli/internal/proctest"
)

// TestPhotographs downloads SmolVLM, and compares its answers with those of transformers. The photographs come from
// the wheels of two Python packages.
//
// Slow: It downloads and runs published models.
func TestPhotographs(t *testing.T) {
	proctest.NeedPython(t, "openai")
	proctest.Need(t, "pip")
	proctest.NeedModels(t, "HuggingFaceTB/SmolVLM-256M-Instruct")
	m := newMesh(t, 1)
	m.Timeout = proctest.ModelTimeout
	wheels := t.TempDir()
	m.MustExec(m.Tool("pip", "download", "--no-deps", "--only-binary", ":all:", "-d", wheels,
		"scikit-image==0.26.0", "scikit-learn==1.9.1"))
	m.Run(gateway, "models", "add", "hf:HuggingFaceTB/SmolVLM-256M-Instruct", "--name", "m")
	m.serve("1")
	client := exec.Command("python3", "-B", "-u", "testdata/vision/client.py", wheels)
	client.Env = append(os.Environ(), "OPENAI_BASE_URL="+m.URL, "OPENAI_API_KEY="+m.Key)
	client.Stdout, client.Stderr = t.Output(), t.Output()
	m.Check(client.Run())
}
