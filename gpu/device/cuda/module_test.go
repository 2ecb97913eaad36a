package cuda

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPTXWasCompiledFromTheCurrentSources(t *testing.T) {
	sums, err := os.ReadFile("kernels.sum")
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob("../internal/simt/kernels/*.cl")
	if err != nil || len(files) != strings.Count(string(sums), "\n") {
		t.Fatalf("kernels.sum does not list the %d sources (%v); run go generate ./gpu/device/cuda", len(files), err)
	}
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(sums), fmt.Sprintf("%x  %s", sha256.Sum256(text), filepath.Base(name))) {
			t.Errorf("%s has changed; run go generate ./gpu/device/cuda", name)
		}
	}
}
