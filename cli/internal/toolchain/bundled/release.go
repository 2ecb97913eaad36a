package bundled

import (
	"cmp"
	"path/filepath"
	"slices"

	"idlemesh/cli/internal/usercache"
	"idlemesh/sandbox"
)

// CodeCache is the name of the user's cache that Release uses.
const CodeCache = "code"

// Release returns the cache of the bundled modules' machine code. It is in the user's cache directory, or else in
// fallback, as for a system service. With precompile, a provider compiles the modules that run models ahead of use. The
// other modules are examples, which few nodes ever run.
func Release(fallback string, precompile bool) *sandbox.Release {
	dir := cmp.Or(usercache.Dir(CodeCache), filepath.Join(fallback, CodeCache))
	return sandbox.NewRelease(dir, func() (modules []sandbox.ReleaseModule) {
		runners := []string{"onnx", "chat", "infer", "finetune", "generate", "multichat"}
		paths := Paths()
		for i, name := range slices.Concat(runners, Names()) {
			if path, ok := paths[name]; ok {
				modules = append(modules, sandbox.ReleaseModule{Path: path, Precompile: precompile && i < len(runners)})
				delete(paths, name)
			}
		}
		return modules
	})
}
