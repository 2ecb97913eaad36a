package cuda

import (
	"path/filepath"
	"slices"
	"testing"
)

func TestCuBLASIsSoughtInTheToolkit(t *testing.T) {
	toolkit := t.TempDir()
	for _, want := range []string{"bin/x64/cublas64_13.dll", "bin/cublas64_12.dll"} {
		if got := windowsCuBLAS(toolkit); !slices.Contains(got, filepath.Join(toolkit, want)) {
			t.Errorf("%s is not among %q", want, got)
		}
	}
	for _, relative := range []string{"", "cuda"} {
		if got := windowsCuBLAS(relative); !slices.Equal(got, []string{"cublas64_13.dll", "cublas64_12.dll"}) {
			t.Errorf("CUDA_PATH=%s gives %q, want only the names for System32", relative, got)
		}
	}
}
