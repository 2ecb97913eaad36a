package jobspec

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/toolchain/bundled"
	"idlemesh/cli/internal/toolchain/gokernel"
	"idlemesh/cli/internal/toolchain/project"
	"idlemesh/cli/internal/toolchain/sdk"
	"idlemesh/sandbox"
)

// LoadBundled returns the bundled module with the given name, building it on first use if it is not installed.
func LoadBundled(ctx context.Context, t term.Terminal, name string) ([]byte, error) {
	return bundled.Load(name, func(dir string, flags ...string) ([]byte, error) {
		if _, err := exec.LookPath("go"); err != nil {
			return nil,
				term.Usage("install Go from https://go.dev/dl, or install meshctl from a release archive or package",
					"module %q is not installed, and building it requires the go command, which is not in PATH", name)
		}
		t.State("module", "building "+name+" (first use only)")
		// The user's Go workspace and build flags are meant for the user's own code, so they are disabled for the
		// bundled module.
		build, err := newGoBuild(ctx, t, dir, "GOWORK=off", "GOFLAGS=-mod=readonly")
		if err != nil {
			return nil, err
		}
		defer build.close()
		module, err := build.compile(ctx, flags...)
		if err != nil {
			return nil, err
		}
		return build.embedKernels(ctx, module, flags...)
	})
}

// buildDirectory compiles the user's Go main package in dir. A package that exports step and has an empty main becomes
// a library, because a node never calls the step function of a command. As with go run, naming files leaves out the
// others in dir.
func buildDirectory(ctx context.Context, t term.Terminal, dir string, files ...string) ([]byte, error) {
	if isCOrRust(dir) {
		return buildCOrRust(ctx, t, dir)
	}
	if _, err := exec.LookPath("go"); err != nil {
		return nil, term.Usage("", "submit: building directory %s requires the go command, which is not in PATH; "+
			"install it from https://go.dev/dl or submit a .wasm file", dir)
	}
	t.Hint("module", "building "+dir)
	build, err := newGoBuild(ctx, t, dir)
	if err != nil {
		return nil, err
	}
	defer build.close()
	build.reusesOutput = true
	module, err := build.compile(ctx, files...)
	if err != nil {
		return nil, err
	}
	m, _ := sandbox.Admit(module) // Load reports an invalid module.
	if m.Command && m.Reactor && hasEmptyMain(ctx, dir, files) {
		if module, err = build.compile(ctx, append([]string{"-buildmode=c-shared"}, files...)...); err != nil {
			return nil, err
		}
	}
	return build.embedKernels(ctx, module, files...)
}

// hasEmptyMain reports whether the main function that dir has for wasip1 is known to have no statements.
func hasEmptyMain(ctx context.Context, dir string, files []string) bool {
	// The go command applies the user's build tags. With modules turned off, it needs no go.mod.
	list := goCommand(ctx, dir, "list", "-find", "-f", `{{join .GoFiles "\n"}}`)
	list.Args = append(list.Args, files...)
	list.Env = append(list.Env, "GO111MODULE=off")
	names, err := list.Output()
	if err != nil {
		return false
	}
	for name := range strings.Lines(string(names)) {
		path := filepath.Join(dir, strings.TrimSuffix(name, "\n"))
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return false
		}
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv == nil && f.Name.Name == "main" {
				return f.Body != nil && len(f.Body.List) == 0
			}
		}
	}
	return false
}

// A goBuild runs the go command on one main package for wasip1. The build is reproducible, so unchanged sources are
// not uploaded again.
type goBuild struct {
	terminal   term.Terminal
	dir        string // as the user has named it
	realDir    string
	scratch    string
	sdk        map[string]string // the files of the SDK by the paths at which the build sees them, if it supplies one
	flags, env []string
	overlay    string // may be ""
	hasStubs   bool
	// reusesOutput lets the go command see its last output, which saves linking if the build ID in that is current.
	reusesOutput bool
}

// newGoBuild prepares a build, which the caller must close. If dir has no SDK, a build overlay supplies it, so nothing
// is written to dir.
func newGoBuild(ctx context.Context, t term.Terminal, dir string, env ...string) (*goBuild, error) {
	scratch, err := os.MkdirTemp("", "meshctl-")
	if err != nil {
		return nil, fmt.Errorf("submit: build: %w", err)
	}
	b := &goBuild{terminal: t, dir: dir, scratch: scratch, flags: []string{"-trimpath", "-buildvcs=false"}, env: env}
	err = b.supplySDK(ctx)
	if err == nil {
		err = b.writeOverlay(gokernel.Stubs(b.realDir))
	}
	if err != nil {
		b.close()
		return nil, fmt.Errorf("submit: build: %w", err)
	}
	return b, nil
}

func (b *goBuild) close() { os.RemoveAll(b.scratch) }

// supplySDK adds a build overlay with the SDK if the directory has no go.mod, or imports the SDK without having it.
func (b *goBuild) supplySDK(ctx context.Context) error {
	dir, err := filepath.Abs(b.dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return err
	}
	b.realDir = dir
	root := dir
	if goMod := findGoMod(ctx, dir); goMod != os.DevNull {
		root = filepath.Dir(goMod)
		if goMod == "" || !project.LacksSDK(root) || !importsMissingSDK(ctx, dir) {
			return nil
		}
		b.flags = append(b.flags, "-mod=readonly") // A vendor directory would lack the SDK.
	}
	b.sdk, err = project.Overlay(root, b.scratch)
	b.env = append(b.env, "GOWORK=off")
	return err
}

// writeOverlay makes the build see the SDK, and stubs in the place of kernels.
func (b *goBuild) writeOverlay(stubs map[string][]byte) error {
	replace, files := map[string]string{}, sdk.Tree{}
	maps.Copy(replace, b.sdk)
	for path, text := range stubs {
		name := "stubs/" + filepath.Base(path)
		replace[path], files[name] = filepath.Join(b.scratch, name), text
	}
	b.hasStubs = len(stubs) > 0
	if len(replace) == 0 && b.overlay == "" {
		return nil
	}
	const overlay = "overlay.json"
	files[overlay], _ = json.Marshal(map[string]any{"Replace": replace}) // Strings always have an encoding.
	if b.overlay == "" {
		b.overlay = filepath.Join(b.scratch, overlay)
		b.flags = append(b.flags, "-overlay", b.overlay)
	}
	return files.Write(b.scratch)
}

// command returns a go command that has the build's flags between a subcommand and further arguments.
func (b *goBuild) command(ctx context.Context, subcommand []string, args ...string) *exec.Cmd {
	cmd := goCommand(ctx, b.realDir, slices.Concat(subcommand, b.flags, args)...)
	cmd.Env = append(cmd.Env, b.env...)
	return cmd
}

// compile returns the module without its kernels. The arguments are flags and files for go build.
func (b *goBuild) compile(ctx context.Context, args ...string) ([]byte, error) {
	dir, out := b.dir, filepath.Join(b.scratch, "module.wasm")
	var output artifact
	if b.reusesOutput {
		output = restoreArtifact(out, b.realDir, args)
	}
	cmd := b.command(ctx, []string{"build", "-o", out}, args...)
	cmd.Stdout, cmd.Stderr = b.terminal.Err, b.terminal.Err
	var messages bytes.Buffer
	if b.hasStubs {
		cmd.Stdout, cmd.Stderr = &messages, &messages
	}
	err := cmd.Run()
	if err != nil && b.hasStubs && cmd.ProcessState.ExitCode() > 0 {
		// The messages name the stubs' temporary files and columns, so the program's own files must give them again.
		if err := b.writeOverlay(nil); err != nil {
			return nil, fmt.Errorf("submit: build: %w", err)
		}
		return b.compile(ctx, args...)
	}
	if b.terminal.Err != nil {
		_, _ = messages.WriteTo(b.terminal.Err)
	}
	if err != nil {
		// If the compiler was killed by a signal, the cause may be Ctrl-C, which can reach the compiler before it
		// cancels ctx.
		if s := cmd.ProcessState; s != nil && !s.Exited() {
			select {
			case <-ctx.Done():
			case <-time.After(time.Second):
				return nil, fmt.Errorf("submit: go build in %s: %w", dir, err)
			}
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, term.Usage(updateHint(ctx, dir), "submit: go build in %s: %v; fix the errors above", dir, err)
	}
	module, err := os.ReadFile(out)
	if err != nil {
		return nil, fmt.Errorf("submit: build: %w", err)
	}
	if bytes.HasPrefix(module, []byte("!<arch>")) {
		return nil, term.Usage("", "submit: %s is a Go package but not a main package, so there is nothing to run", dir)
	}
	output.save()
	return module, nil
}

// goCommand returns a go command whose target is the sandbox.
func goCommand(ctx context.Context, dir string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "GOOS=wasip1", "GOARCH=wasm", "CGO_ENABLED=0")
	return cmd
}

// findGoMod returns the go.mod that applies to dir, or os.DevNull outside a module. It returns "" after an error, which
// the build will report too.
func findGoMod(ctx context.Context, dir string) string {
	name, _ := goCommand(ctx, dir, "env", "GOMOD").Output()
	return strings.TrimSpace(string(name))
}

// importsMissingSDK reports whether dir depends on a package of the SDK that neither its module nor its workspace has.
func importsMissingSDK(ctx context.Context, dir string) bool {
	const format = "{{if .Error}}{{.ImportPath}}{{end}}"
	missing, _ := goCommand(ctx, dir, "list", "-e", "-deps", "-buildvcs=false", "-f", format).Output()
	return slices.ContainsFunc(strings.Fields(string(missing)), project.InSDK)
}

// updateHint returns advice for a failed build whose project has another SDK than this program, or "".
func updateHint(ctx context.Context, dir string) string {
	root := filepath.Dir(findGoMod(ctx, dir))
	if !project.IsOutdated(root) {
		return ""
	}
	return "if a package or a name of the SDK is missing, update the project's copy: meshctl new " + term.ShellWord(root)
}
