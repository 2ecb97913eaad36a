package jobspec

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/toolchain/project"
)

// madeModule is the target of a project's Makefile.
const madeModule = "module.wasm"

// isCOrRust reports whether a directory has no Go files, but something else that can be built.
func isCOrRust(dir string) bool {
	return !fitting.HasAny(dir, "*.go") && fitting.HasAny(dir, "Makefile", "Cargo.toml", "*.c", "*.rs")
}

// buildCOrRust builds a directory with its Makefile, with cargo, or else like a new project. A generated Rust project
// has both a Makefile and a Cargo.toml, and a Cargo.lock shows that its author has switched to cargo.
func buildCOrRust(ctx context.Context, t term.Terminal, dir string) ([]byte, error) {
	t.Hint("module", "building "+dir)
	hasMakefile := fitting.HasAny(dir, "Makefile")
	switch {
	case fitting.HasAny(dir, "Cargo.toml") && (!hasMakefile || fitting.HasAny(dir, "Cargo.lock")):
		return buildWithCargo(ctx, t, dir)
	case hasMakefile:
		return buildWithMake(ctx, t, dir, madeModule)
	case fitting.HasAny(dir, "main.rs"):
		return buildSources(ctx, t, dir, "rust")
	case fitting.HasAny(dir, "*.c"):
		return buildSources(ctx, t, dir, "c")
	}
	return nil, term.Usage("name the file that has the main function main.rs", "submit: %s has no main.rs", dir)
}

// buildSources builds a directory with the Makefile and the SDK of a temporary project, and writes nothing to it.
func buildSources(ctx context.Context, t term.Terminal, dir, language string) ([]byte, error) {
	tmp, err := os.MkdirTemp("", "meshctl-")
	if err != nil {
		return nil, fmt.Errorf("submit: build: %w", err)
	}
	defer os.RemoveAll(tmp)
	if err := project.Create(tmp, language); err != nil {
		return nil, fmt.Errorf("submit: build: %w", err)
	}
	root := filepath.ToSlash(tmp) + "/"
	var library artifact
	if language == "rust" {
		library = restoreCrate(ctx, dir, tmp)
	}
	module, err := buildWithMake(ctx, t, dir, root+madeModule, "--file="+root+"Makefile", "PROJECT="+root)
	if err == nil {
		library.save()
	}
	return module, err
}

// restoreCrate gives a new project the compiled SDK, if the same sources and the compiler of dir have built it before.
func restoreCrate(ctx context.Context, dir, root string) artifact {
	version := exec.CommandContext(ctx, "rustc", "--version", "--verbose")
	version.Dir = dir
	compiler, err := version.Output()
	if err != nil { // The Makefile says what is missing.
		return artifact{}
	}
	key := []any{compiler}
	sources, _ := fs.Glob(os.DirFS(root), "idlemesh/src/*.rs")
	for _, name := range append(sources, "Makefile") {
		text, _ := os.ReadFile(filepath.Join(root, name))
		key = append(key, name, text)
	}
	return restoreArtifact(filepath.Join(root, "target", "libidlemesh.rlib"), key...)
}

// buildWithMake makes a target in a directory, and returns its content.
func buildWithMake(ctx context.Context, t term.Terminal, dir, target string, flags ...string) ([]byte, error) {
	if err := runBuilder(ctx, t, dir, t.Err, "make", append(flags, "--silent", target)...); err != nil {
		return nil, err
	}
	return readBuilt(fitting.ResolvePath(dir, target))
}

// buildWithCargo builds a Rust package with cargo, and returns its Wasm module.
func buildWithCargo(ctx context.Context, t term.Terminal, dir string) ([]byte, error) {
	var messages bytes.Buffer
	err := runBuilder(ctx, t, dir, &messages, "cargo", "build", "--quiet", "--release",
		"--target", "wasm32-wasip1", "--message-format", "json-render-diagnostics")
	if err != nil {
		return nil, err
	}
	modules := modulesIn(messages.String())
	if len(modules) != 1 {
		return nil, term.Usage("submit one of the .wasm files, or give the crate one binary or a cdylib",
			"submit: cargo has built %d modules in %s, want one", len(modules), dir)
	}
	return readBuilt(modules[0])
}

// modulesIn returns the paths of the modules that cargo's messages name.
func modulesIn(messages string) (paths []string) {
	for line := range strings.Lines(messages) {
		var artifact struct{ Filenames []string }
		_ = json.Unmarshal([]byte(line), &artifact) // A macro may print any text between the messages.
		for _, name := range artifact.Filenames {
			if filepath.Ext(name) == ".wasm" {
				paths = append(paths, name)
			}
		}
	}
	return paths
}

// runBuilder runs a build tool in a directory.
func runBuilder(ctx context.Context, t term.Terminal, dir string, stdout io.Writer, tool string, args ...string) error {
	if _, err := exec.LookPath(tool); err != nil {
		return term.Usage("install it, or build the module and submit the .wasm file",
			"submit: building directory %s requires the %s command, which is not in PATH", dir, tool)
	}
	cmd := exec.CommandContext(ctx, tool, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, stdout, t.Err
	switch err := cmd.Run(); {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return term.Usage("", "submit: %s in %s: %v; fix the errors above", tool, dir, err)
	}
	return nil
}

func readBuilt(path string) ([]byte, error) {
	b, err := term.ReadFileLimit(path, maxModule)
	if err != nil {
		return nil, term.Usage("build the module and submit the .wasm file",
			"submit: the build has left no module: %v", term.PlainError(err))
	}
	return b, nil
}
