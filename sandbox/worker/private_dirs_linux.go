package worker

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/landlock-lsm/go-landlock/landlock"
	abi "github.com/landlock-lsm/go-landlock/landlock/syscall"
)

// No list of the files that a GPU driver opens holds for all of its versions. A worker with a driver therefore keeps
// all files but those in the private directories, which hold the keys. Landlock only grants access, so its rules name
// everything beside the paths to those directories.

// driverCaches are the directories in XDG_CACHE_HOME in which OpenCL drivers keep compiled kernels.
var driverCaches = []string{
	"pocl", "mesa_shader_cache", "mesa_shader_cache_db", "neo_compiler_cache", "comgr", "nvidia",
}

// hidePrivateDirs denies every thread the files in n.private, except for n.dir and the driver's libraries and caches.
func hidePrivateDirs(n permissions) error {
	// Version 1 of Landlock forbids all renames between directories, with which drivers fill their caches.
	if version, _ := abi.LandlockGetABIVersion(); version < 2 || len(n.private) == 0 {
		return nil
	}
	private := resolve(n.private)
	readable := []string{n.dir}
	for _, name := range []string{"LD_LIBRARY_PATH", "CUDA_PATH", "OCL_ICD_VENDORS"} {
		readable = append(readable, filepath.SplitList(os.Getenv(name))...)
	}
	writable := []string{"/", os.Getenv("CUDA_CACHE_PATH"), os.Getenv("POCL_CACHE_DIR")}
	for _, name := range driverCaches {
		writable = append(writable, filepath.Join(os.Getenv("XDG_CACHE_HOME"), name))
	}
	readDirs, readFiles := without(private, resolve(append(readable, libraryDirs()...)))
	writeDirs, writeFiles := without(private, resolve(writable))
	return landlock.V3.BestEffort().RestrictPaths(
		landlock.RODirs(readDirs...).IgnoreIfMissing(), landlock.ROFiles(readFiles...).IgnoreIfMissing(),
		landlock.RWDirs(writeDirs...).WithRefer().IgnoreIfMissing(), landlock.RWFiles(writeFiles...).IgnoreIfMissing())
}

// libraryDirs returns the directories of the loaded libraries, from which a driver may load more.
func libraryDirs() (dirs []string) {
	mappings, _ := os.ReadFile("/proc/self/maps")
	for line := range strings.Lines(string(mappings)) {
		if i := strings.IndexByte(line, '/'); i >= 0 && strings.Contains(filepath.Base(line), ".so") {
			dirs = append(dirs, filepath.Dir(line[i:]))
		}
	}
	return slices.Compact(dirs)
}

// resolve returns the absolute paths, without symbolic links, of those files that exist.
func resolve(paths []string) (resolved []string) {
	for _, path := range paths {
		absolute, errAbs := filepath.Abs(path)
		if target, err := filepath.EvalSymlinks(absolute); path != "" && errAbs == nil && err == nil {
			resolved = append(resolved, target)
		}
	}
	return resolved
}

// without returns directories and files that cover the paths, apart from the private directories at or below them.
func without(private, paths []string) (dirs, files []string) {
	for len(paths) > 0 {
		path := paths[0]
		paths = paths[1:]
		isBelow := func(dir string) bool { return strings.HasPrefix(dir, strings.TrimSuffix(path, "/")+"/") }
		info, err := os.Lstat(path)
		switch {
		case err != nil || slices.Contains(private, path):
		case info.Mode()&os.ModeSymlink != 0: // A rule would apply to the link's target, which may be private.
		case !info.IsDir():
			files = append(files, path)
		case !slices.ContainsFunc(private, isBelow):
			dirs = append(dirs, path)
		default:
			entries, _ := os.ReadDir(path) // What cannot be listed stays closed.
			for _, entry := range entries {
				paths = append(paths, filepath.Join(path, entry.Name()))
			}
		}
	}
	return dirs, files
}
