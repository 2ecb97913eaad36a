package jobspec

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"idlemesh/cli/fetch"
	"idlemesh/cli/project"
	"idlemesh/cli/term"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/serving/preflight"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// maxModule bounds what is read before the scan says what it thinks of the size.
const maxModule = 256 << 20

// module puts the module's name and bytes into the options: a file, stdin, a URL, or a folder
// with a Go main package, which it builds. The bytes have passed the scan that every
// node makes.
func LoadModule(ctx context.Context, t term.Terminal, d *Options) error {
	path := d.Source.Text
	name, b, err := "stdin", []byte(nil), error(nil)
	if path == term.StdinName {
		if err := d.TakeStdin(); err != nil {
			return term.Usage("", "submit: module: %v", err)
		}
		b, err = term.ReadAll(t.In, maxModule)
	} else if fetch.IsURL(path) {
		name, b, err = fetchModule(ctx, t, path)
	} else {
		path = from(d.Source.dir, path)
		name, b, err = readModule(ctx, t, path)
	}
	if err != nil {
		return err
	}
	if _, err := sandbox.Admit(b); err != nil {
		return term.Usage("", "submit: %s: %v", name, err)
	}
	d.Name, d.Module = name, b
	return nil
}

func fetchModule(ctx context.Context, t term.Terminal, url string) (string, []byte, error) {
	source, err := fetch.Parse(url)
	if err != nil {
		return "", nil, term.Usage("", "submit: the module's URL: %v", err)
	}
	scr := term.NewScreen(t)
	defer scr.Close()
	scr.At("fetch", 0, 0, term.Clean(source.String()))
	b, err := source.Get(ctx, maxModule, func(done, total uint64) {
		scr.At("fetch", done, total, term.Clean(source.Name())+" "+humanize.Size(done))
	})
	if err == nil || ctx.Err() != nil {
		return source.Name(), b, err
	}
	r := &term.Refusal{Status: 1, Text: fmt.Sprintf("submit: %s: %v", source, err), Next: "check the URL, or download the file and submit that"}
	switch {
	case errors.Is(err, fetch.ErrSum):
		r.Status, r.Next = 7, "ask who gave you the URL whether the module has changed"
	case errors.Is(err, fetch.ErrSize), errors.Is(err, fetch.ErrNotFound):
		r.Status, r.Next = 2, "check the URL"
	}
	return "", nil, r
}

func readModule(ctx context.Context, t term.Terminal, path string) (string, []byte, error) {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", nil, term.Usage("", "submit: %s: no such file: give a .wasm file, a folder with a Go main package, or - for stdin", path)
	case err != nil:
		return "", nil, fmt.Errorf("submit: %w", term.PlainError(err))
	case info.IsDir():
		b, err := build(ctx, t, path)
		return filepath.Base(path) + ".wasm", b, err
	case !info.Mode().IsRegular():
		return "", nil, term.Usage("", "submit: %s: neither a file nor a folder", path)
	}
	f, err := os.Open(path)
	if err != nil {
		return "", nil, fmt.Errorf("submit: %w", term.PlainError(err))
	}
	defer f.Close()
	b, err := term.ReadAll(f, maxModule)
	if err != nil {
		return "", nil, term.Usage("", "submit: %s: %v", path, term.PlainError(err))
	}
	return filepath.Base(path), b, nil
}

// build compiles the Go main package in dir for WASI. The same sources give the same
// bytes, which are then uploaded once.
func build(ctx context.Context, t term.Terminal, dir string) ([]byte, error) {
	sources, _ := fs.Glob(os.DirFS(dir), "*.go")
	if _, err := os.Stat(filepath.Join(dir, "Makefile")); err == nil && len(sources) == 0 {
		return nil, term.Usage("make -C "+term.ShellWord(dir), "submit: %s has no Go files, and only Go is built for you: make it, and submit the .wasm file", dir)
	}
	goTool, err := exec.LookPath("go")
	if err != nil {
		return nil, term.Usage("", "submit: %s is a folder, and building it wants the go command, which is not in PATH: "+
			"install it from https://go.dev/dl or give a .wasm file", dir)
	}
	tmp, err := os.MkdirTemp("", "meshctl-")
	if err != nil {
		return nil, fmt.Errorf("submit: build: %w", err)
	}
	defer os.RemoveAll(tmp)
	t.Hint("module", "building "+dir)
	out := filepath.Join(tmp, "module.wasm")
	cmd, err := goBuild(ctx, goTool, dir, out)
	if err != nil {
		return nil, fmt.Errorf("submit: build: %w", err)
	}
	cmd.Stdout, cmd.Stderr = t.Err, t.Err
	if err := cmd.Run(); err != nil {
		if s := cmd.ProcessState; s != nil && !s.Exited() { // Ctrl-C ends it too, perhaps before this process has heard of it
			select {
			case <-ctx.Done():
			case <-time.After(time.Second):
				return nil, fmt.Errorf("submit: go build in %s: %w", dir, err)
			}
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, term.Usage("", "submit: go build in %s: %v: mend what the compiler says above", dir, err)
	}
	b, err := os.ReadFile(out)
	if err != nil {
		return nil, fmt.Errorf("submit: build: %w", err)
	}
	if bytes.HasPrefix(b, []byte("!<arch>")) {
		return nil, term.Usage("", "submit: %s is a Go package but not a main package, so there is nothing to run", dir)
	}
	return b, nil
}

// goBuild is the command that builds dir into the file out. A folder that is in no Go module
// is lent one, with the guest package, from out's folder: nothing is written to it.
func goBuild(ctx context.Context, goTool, dir, out string) (*exec.Cmd, error) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, goTool, "build", "-trimpath", "-buildvcs=false", "-o", out)
	ask := exec.CommandContext(ctx, goTool, "env", "GOMOD")
	cmd.Dir, ask.Dir = dir, dir
	cmd.Env = append(cmd.Environ(), "GOOS=wasip1", "GOARCH=wasm", "CGO_ENABLED=0")
	if module, _ := ask.Output(); strings.TrimSpace(string(module)) != os.DevNull { // the build says what is wrong
		return cmd, nil
	}
	overlay, err := project.Overlay(dir, filepath.Dir(out))
	cmd.Args, cmd.Env = append(cmd.Args, "-overlay", overlay), append(cmd.Env, "GOWORK=off")
	return cmd, err
}

// FitModel refuses a language model that cannot be run, or that no node has the memory for, before
// it is sent. A tenant who names the memory may wait for a node that has it.
func FitModel(ctx context.Context, cl *client.Client, r *client.Request) error {
	need, err := preflight.Prepare(r)
	if err != nil {
		return term.Usage("a file of a family and type that docs/reference/models.md lists, with all its parts", "submit: %s", term.Clean(err.Error()))
	}
	if need <= r.Needs.VRAM {
		return nil
	}
	r.Needs.VRAM = need
	offers, err := cl.Offers(ctx, *r)
	for i := 0; i < 40 && err == nil && len(offers) == 0; i++ { // a node that was started for this job offers in a moment
		time.Sleep(50 * time.Millisecond)
		offers, err = cl.Offers(ctx, *r)
	}
	if err != nil || len(offers) == 0 {
		return err
	}
	var most uint64
	for _, o := range offers {
		most = max(most, o.Device.VRAM)
	}
	if most >= need {
		return nil
	}
	return &term.Refusal{Status: term.Codes[wire.NoMatch],
		Text: fmt.Sprintf("submit: the model and its cache take %s of device memory, and the largest node has %s: nothing was sent", humanize.Size(need), humanize.Size(most)),
		Next: fmt.Sprintf("fewer -steps, a smaller quantisation, or --min-vram %dMiB to wait for a larger node", need>>20)}
}
