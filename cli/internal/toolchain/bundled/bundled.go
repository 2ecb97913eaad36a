// Package bundled finds or builds the Wasm modules that run by name, such as hello and search.
//
// Release archives and packages install the modules next to meshctl. A meshctl made by go install or go run builds
// them from embedded sources on first use, and caches the result. Concurrent processes may share the cache.
package bundled

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"idlemesh/mesh/atomicfile"
)

// Names returns the names of the bundled modules. Each is a main package in wasm-examples.
func Names() []string {
	return []string{
		"arrays", "chat", "digits", "echo", "eigen", "finetune", "generate", "hello", "infer", "multichat", "onnx",
		"primes", "render", "search", "sweep", "tally", "tensors", "train",
	}
}

// Has reports whether a bundled module has the given name.
func Has(name string) bool { return slices.Contains(Names(), name) }

// BuildMode returns the go build -buildmode of a module. A module that exports "step" or "serve" is built as a
// library, which lets a node snapshot it between steps.
func BuildMode(name string) string {
	libraries := []string{
		"arrays", "eigen", "finetune", "generate", "onnx", "primes", "render", "tally", "tensors", "train",
	}
	if slices.Contains(libraries, name) {
		return "c-shared"
	}
	return "exe"
}

// A Builder compiles the Go main package in dir for wasip1, with extra flags for go build.
type Builder func(dir string, flags ...string) ([]byte, error)

// Load returns the bundled module with the given name. It calls build only if the module is neither installed nor
// cached.
func Load(name string, build Builder) ([]byte, error) {
	for _, dir := range installDirs() {
		if wasm, err := os.ReadFile(filepath.Join(dir, name+".wasm")); err == nil {
			return wasm, nil
		}
	}
	tree := sourceTree()
	cache := cachePath(name, hashOf(tree))
	if wasm, err := os.ReadFile(cache); err == nil {
		return wasm, nil
	}
	dir, err := os.MkdirTemp("", "meshctl-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if err := tree.Write(dir); err != nil {
		return nil, err
	}
	wasm, err := build(filepath.Join(dir, "wasm-examples", name), "-buildmode="+BuildMode(name))
	if err == nil && cache != "" {
		store(cache, name, wasm)
	}
	return wasm, err
}

// Paths returns the file of each module that is installed or has been built, by name.
func Paths() map[string]string {
	paths := map[string]string{}
	sourceHash := sync.OnceValue(func() string { return hashOf(sourceTree()) })
	dirs := installDirs()
	for _, name := range Names() {
		found := func(path string) bool {
			_, err := os.Stat(path)
			if err == nil {
				paths[name] = path
			}
			return err == nil
		}
		if !slices.ContainsFunc(dirs, func(dir string) bool { return found(filepath.Join(dir, name+".wasm")) }) {
			found(cachePath(name, sourceHash()))
		}
	}
	return paths
}

// installDirs returns the directories in which a release installs its modules.
func installDirs() []string {
	exe, err := os.Executable()
	if err != nil {
		return nil
	}
	if target, err := filepath.EvalSymlinks(exe); err == nil {
		exe = target
	}
	return []string{filepath.Dir(exe), filepath.Join(filepath.Dir(exe), "..", "share", "meshctl")}
}

// cachePath returns the cache file of a module, or "" if the user has no cache directory.
func cachePath(name, sourceHash string) string {
	dir, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "idlemesh", "modules", name+"-"+sourceHash+".wasm")
}

// The store function caches a built module and removes its other cached versions. It ignores errors, because at worst
// the module is built again.
func store(path, name string, wasm []byte) {
	dir := filepath.Dir(path)
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), name+"-") {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
	if os.MkdirAll(dir, 0o700) == nil {
		_ = atomicfile.WriteFile(path, wasm)
	}
}
