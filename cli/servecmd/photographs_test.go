//go:build models

package servecmd

import (
	"flag"
	"os"
	"os/exec"
	"testing"
)

var wheelDirectory = flag.String("wheels", "", "`directory` with the wheels of scikit-image and scikit-learn")

// TestPhotographs downloads SmolVLM, and compares its answers with those of transformers. `.ci/models vision` runs it.
func TestPhotographs(t *testing.T) {
	m := newMesh(t, 1)
	m.run(gateway, "models", "add", "hf:HuggingFaceTB/SmolVLM-256M-Instruct", "--name", "m")
	m.serve("1")
	client := exec.Command("python3", "-B", "-u", "testdata/vision/client.py", *wheelDirectory)
	client.Env = append(os.Environ(), "OPENAI_BASE_URL="+m.URL, "OPENAI_API_KEY="+m.Key)
	client.Stdout, client.Stderr = t.Output(), t.Output()
	m.check(client.Run())
}
