// Package project scaffolds module projects that build outside this repository.
//
// A project has a starter program and a copy of the SDK that this meshctl was built with.
package project

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"idlemesh/cli/internal/toolchain/sdk"
	"idlemesh/sandbox/guest"
)

// Errors returned by Create and Install.
var (
	ErrLanguage = errors.New("unsupported language: use go, c or rust")
	ErrTaken    = errors.New("the directory is not empty; nothing was changed")
	ErrOtherSDK = errors.New("the name idlemesh is taken by something other than a copy of the SDK; nothing was changed")
)

//go:embed templates
var templates embed.FS

// library is the module path and the directory of the SDK inside a project. It is independent of this repository's
// import path.
const library = "idlemesh"

// Create writes a project into dir, which must be empty or not exist.
func Create(dir, language string) error {
	if _, err := sdkOf(language); err != nil {
		return err
	}
	if have, _ := os.ReadDir(dir); len(have) > 0 {
		return ErrTaken
	}
	_, err := Install(dir, language)
	return err
}

// Language returns the language of the project or Go module in dir, or "" if there is none.
func Language(dir string) string {
	switch {
	case exists(dir, library, "idlemesh.h"):
		return "c"
	case exists(dir, library, "src", "abi.rs"):
		return "rust"
	case exists(dir, "go.mod"):
		return "go"
	}
	return ""
}

// Install writes the SDK into dir, which may be empty, a Go module or an existing project of the same language. It adds
// the template's files if dir has no code yet. An earlier SDK that differs may hold the user's edits, so it is moved to
// the directory that Install returns.
func Install(dir, language string) (previous string, _ error) {
	tree, err := sdkOf(language)
	if err != nil {
		return "", err
	}
	have, _ := os.ReadDir(dir)
	if len(have) > 0 && Language(dir) != language {
		return "", ErrTaken
	}
	own := sdk.Tree{}
	if language == "go" {
		if err := checkReplaceable(dir); err != nil {
			return "", err
		}
		if own, err = requireSDK(dir, library, tree); err != nil {
			return "", err
		}
	}
	if !slices.ContainsFunc(have, mayHoldCode) {
		addFiles(own, templates, "templates/"+language)
	}
	target := filepath.Join(dir, library)
	if exists(target) && !tree.IsAt(target) {
		for n := 1; previous == "" || exists(previous); n++ {
			previous = filepath.Join(dir, fmt.Sprintf(".%s-old-%d", library, n))
		}
		if err := os.Rename(target, previous); err != nil {
			return "", err
		}
	}
	if err := own.Write(dir); err != nil {
		return previous, err
	}
	return previous, tree.Write(target)
}

func mayHoldCode(e fs.DirEntry) bool {
	return !strings.HasPrefix(e.Name(), ".") && (!e.Type().IsRegular() || path.Ext(e.Name()) == ".go")
}

// sdkOf returns the files of the SDK for a language.
func sdkOf(language string) (sdk.Tree, error) {
	tree := sdk.Tree{}
	switch language {
	case "go":
		tree = sdk.Module(library)
	case "c":
		addFiles(tree, guest.Source(), "c")
	case "rust":
		addFiles(tree, guest.Source(), "rust")
	default:
		return nil, ErrLanguage
	}
	return tree, nil
}

// addFiles adds the files below an embedded directory. It drops the suffix .txt, which hides a template from the go
// command.
func addFiles(tree sdk.Tree, source embed.FS, dir string) {
	// Reading embedded files cannot fail.
	_ = fs.WalkDir(source, dir, func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			tree[strings.TrimSuffix(strings.TrimPrefix(name, dir+"/"), ".txt")], err = source.ReadFile(name)
		}
		return err
	})
}

func exists(elements ...string) bool {
	_, err := os.Lstat(filepath.Join(elements...))
	return err == nil
}
