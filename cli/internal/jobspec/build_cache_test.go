package jobspec

import (
	"os"
	"path/filepath"
	"testing"

	"idlemesh/cli/internal/usercache"
)

func TestDamagedArtifactIsNotRestored(t *testing.T) {
	t.Setenv(usercache.Variable, t.TempDir())
	const content = "the compiled library"
	built := restoreArtifact(filepath.Join(t.TempDir(), "library"), "key")
	if err := os.WriteFile(built.path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	built.save()
	restore := func() ([]byte, error) {
		return os.ReadFile(restoreArtifact(filepath.Join(t.TempDir(), "library"), "key").path)
	}
	if data, err := restore(); string(data) != content {
		t.Fatalf("restored %q, %v; want %q", data, err, content)
	}
	for _, size := range []int64{40, 10, 0} {
		if err := os.Truncate(built.cached, size); err != nil {
			t.Fatal(err)
		}
		if data, err := restore(); err == nil {
			t.Errorf("restored %q from the first %d bytes", data, size)
		}
	}
}
