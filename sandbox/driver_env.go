package sandbox

import (
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// These environment variables locate the GPU drivers, their kernel caches and their logs, and select the GPUs.
var (
	driverPaths = []string{
		"LD_LIBRARY_PATH", "CUDA_CACHE_PATH", "CUDA_LOG_FILE", "CUDA_PATH", "OCL_ICD_VENDORS", "POCL_CACHE_DIR",
	}
	driverLibraries = []string{"OCL_ICD_FILENAMES"}
	driverOptions   = []string{"CUDA_CACHE_MAXSIZE", "CUDA_MODULE_LOADING", "RUSTICL_ENABLE", "HSA_OVERRIDE_GFX_VERSION"}
	driverDevices   = []string{"CUDA_VISIBLE_DEVICES", "CUDA_DEVICE_ORDER"}
)

// driverEnv returns a worker's environment.
func driverEnv() []string {
	env := []string{}
	for _, name := range slices.Concat(driverPaths, driverLibraries, driverOptions, systemPaths) {
		value, isLibrary := os.Getenv(name), slices.Contains(driverLibraries, name)
		if isLibrary || slices.Contains(driverPaths, name) {
			// A relative path would be resolved in the world-writable temp directory. A bare library name is safe
			// outside Windows, because dlopen does not look for it in the working directory.
			list := slices.DeleteFunc(filepath.SplitList(value), func(path string) bool {
				bare := isLibrary && runtime.GOOS != "windows" && path != "" && !strings.Contains(path, "/")
				return !filepath.IsAbs(path) && !bare
			})
			value = strings.Join(list, string(filepath.ListSeparator))
		}
		if value != "" {
			env = append(env, name+"="+value)
		}
	}
	for _, name := range driverDevices {
		if value, isSet := os.LookupEnv(name); isSet { // An empty list hides every GPU.
			env = append(env, name+"="+value)
		}
	}
	// Go's switches for CPU features, such as cpu.avx512f=off, select the CPU's kernels, which run only in workers.
	isOther := func(setting string) bool { return !strings.HasPrefix(setting, "cpu.") }
	if features := slices.DeleteFunc(strings.Split(os.Getenv("GODEBUG"), ","), isOther); len(features) > 0 {
		env = append(env, "GODEBUG="+strings.Join(features, ","))
	}
	// OpenCL drivers cache compiled kernels here. Without it, PoCL would load code from the temp directory.
	if dir, err := os.UserCacheDir(); err == nil {
		env = append(env, "XDG_CACHE_HOME="+dir)
	}
	// A driver may run the system's linker while it compiles the kernels, which happens before the worker is confined.
	if runtime.GOOS != "windows" {
		env = append(env, "PATH=/usr/bin:/bin")
	}
	return env
}

// privateDirs returns the value of frame.Setup.Private.
func (c Config) privateDirs() string {
	home, _ := os.UserHomeDir()
	// The home of a system's account can be a directory that drivers need.
	top, _, _ := strings.Cut(strings.TrimPrefix(home, "/"), "/")
	if filepath.Clean(home) == "/tmp" || slices.Contains([]string{"", "usr", "bin", "dev"}, top) {
		home = ""
	}
	dirs := c.Private + "\x00" + home + "\x00"
	if c.Release != nil { // Its machine code reaches every tenant, and it may lie outside the home.
		dirs += c.Release.code.Dir + "\x00"
	}
	return dirs
}
