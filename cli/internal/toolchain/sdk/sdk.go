// Package sdk assembles the Go packages that modules import, from the sources that are embedded in meshctl.
//
// Projects, directories without a go.mod and the bundled modules all get the same tree. The functions are safe for
// concurrent use.
package sdk

import (
	"bytes"
	"embed"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"strings"

	"golang.org/x/mod/module"

	"idlemesh/gpu"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model"
	"idlemesh/sandbox/guest"
)

// GoVersion is the oldest release of Go that builds the SDK.
const GoVersion = "1.27.0"

// sums holds the go.sum lines of the libraries that the SDK imports.
//
//go:embed libraries.sum
var sums string

// A Tree maps slash-separated paths to file contents.
type Tree map[string][]byte

// Origin returns the module path that this program was built with, and that the embedded sources import.
func Origin() string {
	return strings.TrimSuffix(reflect.TypeFor[kernel.Command]().PkgPath(), "/gpu/kernel")
}

// Libraries returns the modules that the SDK requires.
func Libraries() (all []module.Version) {
	for line := range strings.Lines(sums) {
		if fields := strings.Fields(line); !strings.HasSuffix(fields[1], "/go.mod") {
			all = append(all, module.Version{Path: fields[0], Version: fields[1]})
		}
	}
	return all
}

// Module returns the SDK as a Go module with the given path.
func Module(modulePath string) Tree {
	t := Tree{}
	t.AddPackages("gpu", gpu.Source())
	t.AddPackages("gpu/kernel", kernel.Source())
	t.AddPackages("gpu/model", model.Source())
	t.AddPackages("sandbox/guest", guest.Source())
	if modulePath != Origin() {
		for name, text := range t {
			t[name] = bytes.ReplaceAll(text, []byte(`"`+Origin()+"/"), []byte(`"`+modulePath+"/"))
		}
	}
	goMod := fmt.Appendf(nil, "module %s\n\ngo %s\n\n", modulePath, GoVersion)
	for _, library := range Libraries() {
		goMod = fmt.Appendf(goMod, "require %s %s\n", library.Path, library.Version)
	}
	t["go.mod"] = goMod
	t["go.sum"] = []byte(sums)
	return t
}

// AddPackages adds the Go packages of an embedded directory below dir.
func (t Tree) AddPackages(dir string, source embed.FS) {
	// Reading embedded files cannot fail.
	_ = fs.WalkDir(source, ".", func(name string, _ fs.DirEntry, err error) error {
		if err == nil && isSupplied(name) {
			t[path.Join(dir, name)], err = source.ReadFile(name)
		}
		return err
	})
}

// isSupplied reports whether the SDK has a file. It lacks tests and their helper packages, which need this repository,
// and the source.go that embeds the others.
func isSupplied(name string) bool {
	if path.Dir(name) == "internal/selftest" { // The CPU backend imports this package, which embeds its golden vectors.
		return !strings.HasSuffix(name, "_test.go")
	}
	isCode := path.Ext(name) == ".go" || path.Ext(name) == ".s"
	isTest := strings.HasSuffix(name, "_test.go") || strings.HasSuffix(path.Dir(name), "test")
	return isCode && !isTest && name != "source.go"
}

// Write writes the tree's files below dir.
func (t Tree) Write(dir string) error {
	for name, text := range t {
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
			return err
		}
		if err := os.WriteFile(name, text, 0o666); err != nil {
			return err
		}
	}
	return nil
}

// IsAt reports whether dir has every file of the tree, with the same contents.
func (t Tree) IsAt(dir string) bool {
	for name, text := range t {
		if have, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !bytes.Equal(have, text) {
			return false
		}
	}
	return true
}
