package bundled

import (
	"crypto/sha256"
	"embed"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"

	"idlemesh/gpu"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model"
	"idlemesh/sandbox/guest"
	examples "idlemesh/wasm-examples"
)

// libraries holds the go.sum lines of the libraries that the modules import.
//
//go:embed libraries.sum
var libraries string

// A fileTree maps slash-separated paths to file contents.
type fileTree map[string][]byte

// sourceTree returns a Go module with the examples and every package of this repository that they import.
func sourceTree() (fileTree, error) {
	tree := fileTree{"go.mod": goMod(), "go.sum": []byte(libraries)}
	for dir, source := range map[string]embed.FS{
		"gpu":           gpu.Source(),
		"gpu/kernel":    kernel.Source(),
		"gpu/model":     model.Source(),
		"sandbox/guest": guest.Source(),
		"wasm-examples": examples.Source(),
	} {
		err := fs.WalkDir(source, ".", func(name string, _ fs.DirEntry, err error) error {
			if err == nil && path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go") {
				tree[path.Join(dir, name)], err = source.ReadFile(name)
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return tree, nil
}

// goMod returns a go.mod file with the module path that this program was built with, because the imports in the
// embedded sources use that path.
func goMod() []byte {
	module := strings.TrimSuffix(reflect.TypeFor[kernel.Command]().PkgPath(), "/gpu/kernel")
	text := fmt.Appendf(nil, "module %s\n\ngo 1.26.0\n\n", module)
	for line := range strings.Lines(libraries) {
		if fields := strings.Fields(line); !strings.HasSuffix(fields[1], "/go.mod") {
			text = fmt.Appendf(text, "require %s %s\n", fields[0], fields[1])
		}
	}
	return text
}

// hash identifies the contents of the tree and the Go release that built meshctl.
func (t fileTree) hash() string {
	h := sha256.New()
	fmt.Fprintln(h, runtime.Version())
	for _, name := range slices.Sorted(maps.Keys(t)) {
		fmt.Fprintf(h, "%s %d\n%s", name, len(t[name]), t[name])
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:8])
}

func (t fileTree) write(dir string) error {
	for name, text := range t {
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(name, text, 0o600); err != nil {
			return err
		}
	}
	return nil
}
