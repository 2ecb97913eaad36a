package sandbox

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// The CUDA driver compiles the kernels from PTX on first use, and caches the machine code in a directory. Each worker
// gets a private copy of its device's cache, which is deleted when the worker exits. Only the copy of a worker that
// has checked or tested the device replaces the original, so nothing that a tenant's worker writes reaches another
// worker. The cache also holds the device's choice of fast kernels.

// jitDir is the subdirectory that holds the devices' caches in Config.Dir, and a worker's copy in its directory.
const jitDir = "jit"

func mayUseCUDA(device string) bool {
	return device == "" || device == "auto" || strings.HasPrefix(device, "cuda:")
}

func (d *Device) jitCache() string {
	name := sha256.Sum256([]byte(d.name))
	return filepath.Join(d.p.cfg.Dir, jitDir, fmt.Sprintf("%x", name[:16]))
}

// copyJITCache copies the device's cache into a worker's directory and returns the copy's absolute path. It returns ""
// if the pool has no directory.
func (d *Device) copyJITCache(workerDir string) string {
	if workerDir == "" {
		return ""
	}
	to, err := filepath.Abs(filepath.Join(workerDir, jitDir))
	if err != nil || !mayUseCUDA(d.name) {
		return to
	}
	d.jit.Lock()
	defer d.jit.Unlock()
	if _, err := os.Stat(d.jitCache()); err == nil {
		if err := os.CopyFS(to, os.DirFS(d.jitCache())); err != nil {
			d.p.cfg.Log.Warn("cannot copy the JIT cache; the worker compiles its kernels again", "err", err)
			os.RemoveAll(to)
		}
	}
	return to
}

// publishJITCache makes the cache of a worker that has exited the device's cache. It replaces the device's spares if
// they were started with fewer files.
func (d *Device) publishJITCache(from string) {
	has, err := os.ReadDir(from)
	if err != nil {
		return
	}
	d.jit.Lock()
	defer d.jit.Unlock()
	to := d.jitCache()
	had, _ := os.ReadDir(to) // There is no directory before the first check.
	if err := errors.Join(os.RemoveAll(to), os.MkdirAll(filepath.Dir(to), 0o700), os.Rename(from, to)); err != nil {
		d.p.cfg.Log.Warn("cannot keep the JIT cache", "err", err)
	}
	if len(has) > len(had) {
		d.p.mu.Lock()
		defer d.p.mu.Unlock()
		d.dropSparesLocked()
	}
}
