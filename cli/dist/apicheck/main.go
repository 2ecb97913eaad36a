// Apicheck verifies that the supported Go packages of an earlier checkout still work in the current one.
//
//	go run -C cli/dist/apicheck . OLD_DIR NEW_DIR
//
// It compiles a generated program that uses every old export, and then runs apidiff. apidiff reports a type that has
// moved to another package as changed, so such reports are accepted: the program has already proved the types
// identical.
package main

import (
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

func main() {
	log.SetFlags(0)
	log.SetPrefix("apicheck: ")
	if len(os.Args) != 3 {
		log.Fatal("usage: apicheck OLD_DIR NEW_DIR")
	}
	if err := run(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(oldDir, newDir string) error {
	before, err := load(oldDir)
	if err != nil {
		return err
	}
	after, err := load(newDir)
	if err != nil {
		return err
	}
	source, uses := generateProgram(before, after.Path)
	if err := compile(newDir, source); err != nil {
		return fmt.Errorf("a program written against the old API no longer compiles:\n%w", err)
	}
	var broken []error
	moved := 0
	for _, change := range apidiff.ModuleChanges(before, after).Changes {
		switch {
		case change.Compatible, describesRelease.MatchString(change.Message):
		case strings.Contains(change.Message, ": changed from "):
			moved++
		default:
			broken = append(broken, errors.New(change.Message))
		}
	}
	fmt.Printf("%d old exports, fields and methods compile; apidiff reports %d moved types and %d other changes\n",
		uses, moved, len(broken))
	return errors.Join(broken...)
}

// describesRelease matches a new value of a constant whose purpose is to say what the current release supports.
var describesRelease = regexp.MustCompile(`^\./(ledger/record\.(LatestLevel|AllFeatures)|` +
	`gpu/kernel\.LatestVersion|gpu/model/train/finetune\.Signature): value changed `)

// supported lists the packages that docs/sdk.md promises.
var supported = []string{
	"./mesh/client", "./mesh/identity", "./mesh/wire", "./mesh/meshtest", "./ledger/record", "./ledger/tree",
	"./gpu/profile", "./gpu/array/...", "./gpu/kernel/...", "./gpu/model/...", "./sandbox/guest", "./mesh/badge",
	"./mesh/checkpoint",
}

// load type-checks the supported packages of the module in dir.
func load(dir string) (*apidiff.Module, error) {
	mode := packages.NeedName | packages.NeedTypes | packages.NeedModule
	pkgs, err := packages.Load(&packages.Config{Dir: dir, Mode: mode}, supported...)
	if err != nil {
		return nil, err
	}
	if len(pkgs) == 0 || packages.PrintErrors(pkgs) > 0 {
		return nil, fmt.Errorf("cannot load the packages in %s", dir)
	}
	module := &apidiff.Module{Path: pkgs[0].Module.Path}
	for _, p := range pkgs {
		if p.Name != "main" && !isInternal(p.PkgPath) {
			module.Packages = append(module.Packages, p.Types)
		}
	}
	return module, nil
}

func isInternal(path string) bool { return slices.Contains(strings.Split(path, "/"), "internal") }

// compile builds source against the module in dir. The file lies outside the module, so it cannot import internal
// packages.
func compile(dir, source string) error {
	tmp, err := os.MkdirTemp("", "apicheck")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	file := filepath.Join(tmp, "uses.go")
	if err := os.WriteFile(file, []byte(source), 0o600); err != nil {
		return err
	}
	cmd := exec.Command("go", "build", "-gcflags=-e", file)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s%w", out, err)
	}
	return nil
}
