package codecache

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func dirWith(t *testing.T, code string) string {
	dir := t.TempDir()
	must(t, os.CopyFS(dir, fstest.MapFS{"compiler/code": {Data: []byte(code)}}))
	return dir
}

func TestLoadRefusesChangedEntries(t *testing.T) {
	key, other := Key{1}, Key{2}
	restarted := func(c *Cache) *Cache { return &Cache{Dir: c.Dir, MaxSize: c.MaxSize} }
	changes := map[string]func(c *Cache, path string) error{
		"empty":     func(_ *Cache, path string) error { return os.Truncate(path, 0) },
		"truncated": func(_ *Cache, path string) error { return os.Truncate(path, 1024) },
		"forged":    func(c *Cache, _ string) error { return restarted(c).Store(key, dirWith(t, "other")) },
		"of another key": func(c *Cache, path string) error {
			c.pinned.Clear()
			must(t, c.Store(other, dirWith(t, "other")))
			return os.Rename(c.path(other, entrySuffix), path)
		},
	}
	if runtime.GOOS != "windows" {
		changes["writable by others"] = func(_ *Cache, path string) error { return os.Chmod(path, 0o666) }
	}
	for name, change := range changes {
		c, copied := &Cache{Dir: t.TempDir(), MaxSize: 1 << 20}, t.TempDir()
		must(t, restarted(c).Store(key, dirWith(t, "code")))
		must(t, c.Load(key, copied))
		if b, err := os.ReadFile(filepath.Join(copied, "compiler", "code")); string(b) != "code" {
			t.Errorf("the copy is %q, %v", b, err)
		}
		must(t, change(c, c.path(key, entrySuffix)))
		if c.Load(key, t.TempDir()) == nil {
			t.Errorf("Load accepted an entry that is %s", name)
		}
	}
}

func TestStoreEvictsLeastRecentlyUsed(t *testing.T) {
	const twoEntries = 5000
	c := &Cache{Dir: t.TempDir(), MaxSize: twoEntries}
	for i := range byte(2) {
		must(t, c.Store(Key{i}, dirWith(t, "code")))
		must(t, os.Chtimes(c.path(Key{i}, entrySuffix), time.Time{}, time.Unix(1000+int64(i), 0)))
	}
	must(t, c.Load(Key{0}, t.TempDir()))
	must(t, c.Store(Key{2}, dirWith(t, "code")))
	for i, want := range []bool{true, false, true} {
		if err := c.Load(Key{byte(i)}, t.TempDir()); (err == nil) != want {
			t.Errorf("entry %d: Load = %v", i, err)
		}
	}
}

func TestLockOutlastsASuspendedHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Cache{Dir: t.TempDir()}
		defer c.Lock(t.Context(), Key{})()
		c.Lock(t.Context(), Key{})()
	})
}

func TestStoreRemovesTheDirectoryOfAKilledProcess(t *testing.T) {
	c := &Cache{Dir: t.TempDir(), MaxSize: 1 << 20}
	old, live := filepath.Join(c.Dir, "old.partial"), filepath.Join(c.Dir, "live.partial")
	must(t, os.Rename(dirWith(t, "code"), old))
	must(t, os.Rename(dirWith(t, "code"), live))
	must(t, os.Chtimes(old, time.Time{}, time.Unix(1000, 0)))
	must(t, c.Store(Key{}, dirWith(t, "code")))
	if left, _ := filepath.Glob(filepath.Join(c.Dir, "*.partial")); len(left) != 1 || left[0] != live {
		t.Errorf("the cache still has %q, want only %s", left, live)
	}
}
