package sandbox

import (
	"os"
	"path/filepath"
	"testing"
)

func TestCacheIsCountedWithoutWorkersAndFreedWithoutKernels(t *testing.T) {
	const module, kernel, link = 100, 20, 3
	dir := t.TempDir()
	for name, size := range map[string]int{"modules": module, jitDir: kernel, workersDir: link} {
		tenant := filepath.Join(dir, name, "tenant")
		if err := os.MkdirAll(tenant, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(tenant, "code"), make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	p := NewPool(Config{Dir: dir})
	if got := p.DiskUsed(); got != module+kernel {
		t.Errorf("DiskUsed = %d, want %d", got, module+kernel)
	}
	if freed, err := p.FreeCache(); freed != module || err != nil {
		t.Errorf("FreeCache = %d, %v, want %d", freed, err, module)
	}
}
