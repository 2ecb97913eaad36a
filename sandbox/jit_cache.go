package sandbox

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"idlemesh/sandbox/internal/codecache"
)

// The CUDA driver compiles the kernels from PTX on first use, and caches the machine code in a directory. Each worker
// gets a private copy of its device's cache, which is deleted when the worker exits. Only the copy of a worker that
// has checked or tested the device replaces the original, so nothing that a tenant's worker writes reaches another
// worker. The cache also holds the device's choice of fast kernels.
//
// A pool's Release shares the compiled kernels with the user's other pools, under the same rule. A device without a
// cache starts from those. The choices stay with the device, because they are verdicts on its hardware.

// jitDir is the subdirectory that holds the devices' caches in Config.Dir, and a worker's copy in its directory.
const jitDir = "jit"

// choicesPattern matches the files in which package cuda keeps a device's choice of fast kernels.
const choicesPattern = "idlemesh-choices-*"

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
	if err := d.fillJITCacheLocked(to); err != nil {
		d.p.cfg.Log.Warn("cannot copy the JIT cache; the worker compiles its kernels again", "err", err)
		os.RemoveAll(to)
		_ = os.Mkdir(to, 0o700) // Without it, the driver only keeps nothing.
	}
	return to
}

// fillJITCacheLocked creates a worker's cache from the device's, or else from the user's. It creates even an empty one,
// because a confined worker cannot.
func (d *Device) fillJITCacheLocked(to string) error {
	if err := os.Mkdir(to, 0o700); err != nil {
		return err
	}
	if files, _ := os.ReadDir(d.jitCache()); len(files) > 0 {
		return os.CopyFS(to, os.DirFS(d.jitCache()))
	}
	return d.p.cfg.Release.loadKernels(to)
}

// publishJITCache makes the cache of a worker that has exited the device's cache. It replaces the device's spares if
// they were started with fewer files.
func (d *Device) publishJITCache(from string) {
	has, err := os.ReadDir(from)
	if err != nil || len(has) == 0 {
		return
	}
	d.jit.Lock()
	defer d.jit.Unlock()
	to := d.jitCache()
	had, _ := os.ReadDir(to) // There is no directory before the first check.
	hasGrown := countFiles(from) > countFiles(to)
	if err := errors.Join(os.RemoveAll(to), os.MkdirAll(filepath.Dir(to), 0o700), os.Rename(from, to)); err != nil {
		d.p.cfg.Log.Warn("cannot keep the JIT cache", "err", err)
	}
	if hasGrown {
		if err := d.p.cfg.Release.storeKernels(to); err != nil {
			d.p.cfg.Log.Warn("cannot share the JIT cache", "err", err)
		}
	}
	if len(has) > len(had) {
		d.p.mu.Lock()
		defer d.p.mu.Unlock()
		d.dropSparesLocked()
	}
}

// kernelsKey names the entry with the CUDA driver's cache. One serves all GPUs and drivers, which the driver tells
// apart itself.
func (r *Release) kernelsKey() codecache.Key { return r.key([]byte(jitDir)) }

// loadKernels copies the user's compiled kernels, if there are any, into an empty directory.
func (r *Release) loadKernels(to string) error {
	if r == nil {
		return nil
	}
	if err := r.code.Load(r.kernelsKey(), to); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// storeKernels makes a device's compiled kernels the user's, unless those are as many. No tenant's worker may have
// written to dir.
func (r *Release) storeKernels(dir string) error {
	if r == nil {
		return nil
	}
	scratch, err := os.MkdirTemp(filepath.Dir(dir), "shared-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	own, shared := filepath.Join(scratch, "own"), filepath.Join(scratch, "shared")
	if err := errors.Join(os.CopyFS(own, os.DirFS(dir)), os.Mkdir(shared, 0o700)); err != nil {
		return err
	}
	choices, _ := fs.Glob(os.DirFS(own), choicesPattern) // The pattern is valid.
	for _, name := range choices {
		if err := os.Remove(filepath.Join(own, name)); err != nil {
			return err
		}
	}
	if r.loadKernels(shared) == nil && countFiles(shared) >= countFiles(own) {
		return nil
	}
	return r.code.Store(r.kernelsKey(), own)
}

func countFiles(dir string) (n int) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error { // What cannot be read does not count.
		if err == nil && !d.IsDir() {
			n++
		}
		return nil
	})
	return n
}
