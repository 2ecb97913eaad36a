// Package project scaffolds module projects that build outside this repository.
//
// A project has a starter program and a copy of the guest package that this meshctl was built with.
package project

import (
	"bytes"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/guest"
)

// Errors returned by Create.
var (
	ErrLanguage = errors.New("unsupported language: use go, c or rust")
	ErrTaken    = errors.New("the directory is not empty; nothing was changed")
)

//go:embed templates
var templates embed.FS

// library is the module path of the guest package inside a project. It is independent of this repository's import
// path.
const library = "idlemesh"

// files maps slash-separated paths to file contents.
type files map[string][]byte

// Create writes a project into dir, which must be empty or not exist.
func Create(dir, language string) error {
	all := files{}
	switch language {
	case "go":
		all = goModule(library)
	case "c":
		all.add(library, guest.Source(), "c")
	case "rust":
		all.add(library, guest.Source(), "rust")
		all.add(library+"/src", guest.Source(), "rust/src")
	default:
		return ErrLanguage
	}
	all.add(".", templates, "templates/"+language)
	if have, _ := os.ReadDir(dir); len(have) > 0 {
		return ErrTaken
	}
	return all.write(dir)
}

// Overlay returns a file for `go build -overlay` that adds a go.mod and the guest package to dir, which must be
// absolute. It writes only to scratch.
func Overlay(dir, scratch string) (string, error) {
	all, replace := goModule("."+library), map[string]string{}
	for name := range all {
		replace[filepath.Join(dir, name)] = filepath.Join(scratch, name)
	}
	list, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	all["overlay.json"] = list
	return filepath.Join(scratch, "overlay.json"), all.write(scratch)
}

// goModule returns a go.mod and a copy of the guest package in the subdirectory dir.
func goModule(dir string) files {
	const head = "module %s\n\ngo 1.26\n"
	all := files{
		"go.mod":        fmt.Appendf(nil, head+"\nrequire %s v0.0.0\n\nreplace %[2]s => ./%s\n", "job", library, dir),
		dir + "/go.mod": fmt.Appendf(nil, head, library),
	}
	all.add(dir+"/sandbox/guest", guest.Source(), ".")
	all.add(dir+"/gpu/kernel", kernel.Source(), ".")
	for name, text := range all {
		all[name] = bytes.ReplaceAll(text, []byte(reflect.TypeFor[kernel.Command]().PkgPath()),
			[]byte(library+"/gpu/kernel"))
	}
	return all
}

// add copies the files of one embedded directory. It skips tests, and source.go, which only holds the embed
// directive.
func (all files) add(to string, source embed.FS, dir string) {
	names, _ := fs.Glob(source, path.Join(dir, "*")) // The pattern is always valid.
	for _, name := range names {
		if text, err := source.ReadFile(name); err == nil && name != "source.go" &&
			!strings.HasSuffix(name, "_test.go") {
			all[path.Join(to, strings.TrimSuffix(path.Base(name), ".txt"))] = text
		}
	}
}

func (all files) write(dir string) error {
	for name, text := range all {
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
