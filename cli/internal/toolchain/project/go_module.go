package project

import (
	"errors"
	"go/version"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"idlemesh/cli/internal/toolchain/sdk"
)

// Overlay returns the replacements for `go build -overlay` that add the SDK to the Go module in dir, which must be
// absolute. It also supplies a go.mod if dir has none. It writes only to scratch.
func Overlay(dir, scratch string) (map[string]string, error) {
	const hidden = "." + library
	tree := sdk.Module(library)
	all, err := requireSDK(dir, hidden, tree)
	if err != nil {
		return nil, err
	}
	for name, text := range tree {
		all[path.Join(hidden, name)] = text
	}
	replace := map[string]string{}
	for name := range all {
		replace[filepath.Join(dir, name)] = filepath.Join(scratch, name)
	}
	return replace, all.Write(scratch)
}

// InSDK reports whether an import path lies within the SDK's module.
func InSDK(importPath string) bool { return strings.HasPrefix(importPath, library+"/") }

// LacksSDK reports whether the go.mod in dir is valid and names no source of the SDK.
func LacksSDK(dir string) bool {
	mod, err := readGoMod(dir)
	return err == nil && sdkSource(mod) == ""
}

// IsOutdated reports whether the Go module in dir has a copy of the SDK that differs from this program's.
func IsOutdated(dir string) bool {
	return exists(dir, library) && checkReplaceable(dir) == nil && !sdk.Module(library).IsAt(filepath.Join(dir, library))
}

// readGoMod parses the go.mod in dir, or that of a new project if there is none.
func readGoMod(dir string) (*modfile.File, error) {
	name := filepath.Join(dir, "go.mod")
	text, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		text = []byte("module job\n")
	} else if err != nil {
		return nil, err
	}
	return modfile.Parse(name, text, nil)
}

// sdkSource returns the path from which a module takes the SDK, or "".
func sdkSource(mod *modfile.File) string {
	if mod.Module != nil && mod.Module.Mod.Path == library {
		return "."
	}
	for _, r := range mod.Replace {
		if r.Old.Path == library {
			return path.Clean(r.New.Path)
		}
	}
	return ""
}

// checkReplaceable returns ErrOtherSDK if the SDK would displace a clone of Idlemesh or a directory of the user's.
func checkReplaceable(dir string) error {
	mod, err := readGoMod(dir)
	if err != nil {
		return err
	}
	source := sdkSource(mod)
	isCopy := source == library && !exists(dir, library, "cli")
	isFree := source == "" && !exists(dir, library)
	if !isCopy && !isFree {
		return ErrOtherSDK
	}
	return nil
}

// requireSDK returns the go.mod and go.sum of dir, extended by the SDK in a subdirectory. No version is lowered.
func requireSDK(dir, subdirectory string, tree sdk.Tree) (sdk.Tree, error) {
	mod, err := readGoMod(dir)
	if err != nil {
		return nil, err
	}
	if mod.Go == nil || version.Compare("go"+mod.Go.Version, "go"+sdk.GoVersion) < 0 {
		err = mod.AddGoStmt(sdk.GoVersion)
	}
	for _, need := range append([]module.Version{{Path: library, Version: "v0.0.0"}}, sdk.Libraries()...) {
		i := slices.IndexFunc(mod.Require, func(r *modfile.Require) bool { return r.Mod.Path == need.Path })
		if i < 0 {
			mod.AddNewRequire(need.Path, need.Version, need.Path != library)
		} else if semver.Compare(mod.Require[i].Mod.Version, need.Version) < 0 {
			err = errors.Join(err, mod.AddRequire(need.Path, need.Version))
		}
	}
	if err := errors.Join(err, mod.AddReplace(library, "", "./"+subdirectory, "")); err != nil {
		return nil, err
	}
	mod.SortBlocks()
	mod.Cleanup()
	sums, err := os.ReadFile(filepath.Join(dir, "go.sum"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	lines := strings.FieldsFunc(string(tree["go.sum"])+string(sums), func(r rune) bool { return r == '\n' || r == '\r' })
	slices.Sort(lines)
	sums = []byte(strings.Join(slices.Compact(lines), "\n") + "\n")
	return sdk.Tree{"go.mod": modfile.Format(mod.Syntax), "go.sum": sums}, nil
}
