package sandboxtest

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
)

// A listedPackage holds the fields of go list that determine what a package compiles to.
type listedPackage struct {
	ImportPath string
	Dir        string
	GoFiles    []string
	SFiles     []string
	EmbedFiles []string
	Module     *struct { // nil for the standard library
		GoMod string
		Sum   string // empty for a module that can be edited
	}
}

// hashSources returns a hash of everything that the guest is built from. It is the same in every clone.
func (g guest) hashSources() (string, error) {
	list, err := g.goCommand("list", "-deps", "-json=ImportPath,Dir,GoFiles,SFiles,EmbedFiles,Module")
	if err != nil {
		return "", err
	}
	hash := sha256.New()
	fmt.Fprintln(hash, runtime.Version(), os.Getenv("GOEXPERIMENT"), os.Getenv("GOWASM"), g.flags)
	for packages := json.NewDecoder(bytes.NewReader(list)); packages.More(); {
		var p listedPackage
		if err := packages.Decode(&p); err != nil {
			return "", err
		}
		if err := p.writeSources(hash); err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("%x", hash.Sum(nil)[:16]), nil
}

// writeSources writes the package's files, or only its identity if they cannot change.
func (p listedPackage) writeSources(w io.Writer) error {
	fmt.Fprintln(w, p.ImportPath)
	if p.Module == nil {
		return nil
	}
	if p.Module.Sum != "" {
		fmt.Fprintln(w, p.Module.Sum)
		return nil
	}
	// Listing the directory lets Go's test cache notice a new file.
	if _, err := os.ReadDir(p.Dir); err != nil {
		return err
	}
	paths := []string{p.Module.GoMod}
	for _, name := range slices.Concat(p.GoFiles, p.SFiles, p.EmbedFiles) {
		paths = append(paths, filepath.Join(p.Dir, name))
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		fmt.Fprintf(w, "%s %d\n%s", filepath.Base(path), len(text), text)
	}
	return nil
}
