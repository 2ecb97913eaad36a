package worker

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// TestDriverWorkerCannotReadPrivateDirs runs itself in a second process, because confinement cannot be undone.
func TestDriverWorkerCannotReadPrivateDirs(t *testing.T) {
	const variable = "CONFINED_TEST_DIR"
	readable := map[string]bool{
		"user/notes": false, "user/.cache/token": false, "data/home/key": false, "link/key": false,
		"data/home/node/other/code": false, "data/home/node/own/code": true, "data/beside": true,
		"user/lib/driver": true, "user/.cache/pocl/kernel": true,
	}
	if dir := os.Getenv(variable); dir != "" {
		private := []string{dir + "/user", dir + "/link"}
		allowed := permissions{driver: true, dir: dir + "/data/home/node/own", private: private}
		if _, err := (osConfinement{}).apply(allowed); err != nil {
			t.Fatal(err)
		}
		for name, want := range readable {
			if _, err := os.ReadFile(filepath.Join(dir, name)); (err == nil) != want {
				t.Errorf("read %s: got %v", name, err)
			}
		}
		if os.WriteFile(dir+"/data/home/key", nil, 0o600) == nil || os.Rename(dir+"/data/home", dir+"/data/moved") == nil {
			t.Error("a private directory can be changed")
		}
		cache := dir + "/user/.cache/pocl"
		if err := errors.Join(os.Mkdir(cache+"/new", 0o700), os.Rename(cache+"/kernel", cache+"/new/kernel")); err != nil {
			t.Errorf("the driver cannot fill its cache: %v", err)
		}
		return
	}
	dir := t.TempDir()
	err := errors.Join(os.MkdirAll(dir+"/data/home", 0o700), os.Symlink(dir+"/data/home", dir+"/link"))
	for name := range readable {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = []string{
		variable + "=" + dir, "XDG_CACHE_HOME=" + dir + "/user/.cache", "LD_LIBRARY_PATH=" + dir + "/user/lib",
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
