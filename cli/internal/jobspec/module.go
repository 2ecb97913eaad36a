package jobspec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/toolchain/bundled"
	"idlemesh/cli/internal/toolchain/fetch"
	"idlemesh/cli/internal/toolchain/kernellink"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/sandbox"
)

// maxModule limits how much is read into memory. The admission scan applies the real size limit.
const maxModule = 256 << 20

// Load sets d.Name and d.Module from d.Source: a file, stdin, a URL, a directory with a program in Go, C or Rust, the
// name of a bundled module, or a model that the fitter can open. It rejects a module that a node's admission scan would
// reject. Check and FitTo use the same fitter.
func (d *Options) Load(ctx context.Context, t term.Terminal, fitter fitting.Fitter) error {
	d.fitter = fitter
	name, b, isRunner, err := d.readSource(ctx, t)
	if err != nil {
		return err
	}
	if isRunner && !d.passesStdin { // Validating our own runner would take half of a small submission's time.
		d.Name, d.Module = name, b
		return nil
	}
	m, err := sandbox.Admit(b)
	if err != nil {
		return term.Usage("", "submit: %s: %v", name, err)
	}
	if err := d.checkInitialMemory(name, m.Memory); err != nil && !isRunner { // The fitter sets its limit.
		return err
	}
	if m.Command && m.Reactor && t.Err != nil { // The dashboard has no stderr.
		t.State("warning", name+" exports step or serve but is built as a command, so the node runs main and takes "+
			"no snapshots; build it as a library (see docs/snapshots.md)")
	}
	if sandbox.SelectsDevices(m) { // A number keeps the job from nodes that lack the host functions.
		d.Needs.GPUs = max(d.Needs.GPUs, 1)
	}
	if kernellink.HasKernels(m) {
		if b, err = linkKernels(b); err != nil {
			return err
		}
	}
	if d.passesStdin {
		if b, err = sandbox.RedirectStdin(b); err != nil {
			return term.Usage("", "submit: --stdin: %s: %v", name, err)
		}
	}
	d.Name = name
	d.Module, err = d.guardStdin(t, b)
	return err
}

// readSource returns the module that d.Source names. The module is a runner if the fitter has chosen it for a model.
func (d *Options) readSource(ctx context.Context, t term.Terminal) (name string, b []byte, isRunner bool, err error) {
	source := d.Source.Text
	if source == term.StdinName {
		if err := d.TakeStdin(); err != nil {
			return "", nil, false, term.Usage("", "submit: module: %v", err)
		}
		b, err = term.ReadAll(t.In, maxModule)
		return "stdin", b, false, err
	}
	if fetch.IsURL(source) {
		name, b, err = fetchModule(ctx, t, source)
		return name, b, false, err
	}
	path := fitting.ResolvePath(d.Source.dir, source)
	j := d.job()
	runner, err := d.fitter.Open(t, j, path)
	d.update(j)
	switch {
	case err != nil:
	case j.Bundled != "":
		name = j.Bundled + ".wasm"
		b, err = LoadBundled(ctx, t, j.Bundled)
	case runner != "":
		name = filepath.Base(source)
		b, err = LoadBundled(ctx, t, runner)
	case strings.EqualFold(filepath.Ext(source), ".py"):
		err = term.Usage("the Python package, which runs and trains PyTorch models: docs/python.md",
			"submit: %s: the mesh runs WebAssembly and model graphs, not Python", filepath.Base(source))
	default:
		name, b, err = readModule(ctx, t, path)
	}
	return name, b, runner != "", err
}

// checkInitialMemory refuses a module that starts with more pages of memory than the job allows. The exit code is that
// of a task that fails for this reason.
func (d *Options) checkInitialMemory(name string, pages uint32) error {
	const pageSize = 64 << 10
	initial := uint64(pages) * pageSize
	if initial <= cmp.Or(d.Limits.Memory, fitting.DefaultLimit) {
		return nil
	}
	need, limit := humanize.Sizes(initial, cmp.Or(d.Limits.Memory, fitting.DefaultLimit))
	return &term.Refusal{Status: 1, Next: "a higher --memory", Text: fmt.Sprintf(
		"submit: %s starts with %s of memory, but the limit is %s; nothing was uploaded", name, need, limit)}
}

// linkKernels embeds the kernels that a module in C or Rust exports.
func linkKernels(module []byte) ([]byte, error) {
	linked, err := kernellink.Link(module)
	if refusal, ok := errors.AsType[*kernellink.Refusal](err); ok {
		return nil, term.Usage(refusal.Next, "submit: %v", refusal)
	}
	return linked, err
}

// ModuleForms lists the ways to specify a module, for help and error messages.
func ModuleForms() string {
	return "a .wasm file, an .onnx model, a URL, a directory with Go, C or Rust, a .go file, - for stdin, " +
		"or a bundled module (" + strings.Join(bundled.Names(), ", ") + ")"
}

// BundledModule returns the setting that selects one of the bundled modules, even if a local file has its name.
func BundledModule(name string) Setting {
	return Setting{Option: "module", Text: name, onlyBundled: true}
}

// isBundled reports whether the setting names a bundled module. A file of that name takes precedence, and so does a
// directory of source code. A directory of data, such as train, does not.
func (s Setting) isBundled() bool {
	if !bundled.Has(s.Text) {
		return false
	}
	if s.onlyBundled {
		return true
	}
	path := fitting.ResolvePath(s.dir, s.Text)
	if fitting.IsDir(path) {
		return !fitting.HasAny(path, "*.go") && !isCOrRust(path)
	}
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

func fetchModule(ctx context.Context, t term.Terminal, url string) (string, []byte, error) {
	source, err := fetch.Parse(url)
	if err != nil {
		return "", nil, term.Usage("", "submit: invalid module URL: %v", err)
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
	r := &term.Refusal{
		Status: 1, Text: fmt.Sprintf("submit: %s: %v", source, err),
		Next: "check the URL, or download the file and submit that",
	}
	switch {
	case errors.Is(err, fetch.ErrSum):
		r.Status, r.Next = 7, "check with the module's publisher whether it has changed"
	case errors.Is(err, fetch.ErrSize), errors.Is(err, fetch.ErrNotFound):
		r.Status, r.Next = 2, "check the URL"
	}
	return "", nil, r
}

func readModule(ctx context.Context, t term.Terminal, path string) (string, []byte, error) {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", nil, term.Usage("", "submit: %s: no such file; specify %s", path, ModuleForms())
	case err != nil:
		return "", nil, fmt.Errorf("submit: %w", term.PlainError(err))
	case info.IsDir():
		b, err := buildDirectory(ctx, t, path)
		return filepath.Base(path) + ".wasm", b, err
	case !info.Mode().IsRegular():
		return "", nil, term.Usage("", "submit: %s: not a regular file or directory", path)
	}
	switch filepath.Ext(path) {
	case ".go":
		name := filepath.Base(path)
		b, err := buildDirectory(ctx, t, filepath.Dir(path), "./"+name)
		return strings.TrimSuffix(name, ".go") + ".wasm", b, err
	case ".c", ".rs":
		return "", nil, term.Usage("meshctl submit "+term.ShellWord(filepath.Dir(path)),
			"submit: %s is source code, and C and Rust are built by directory", path)
	case ".cc", ".cpp", ".zig":
		return "", nil, term.Usage("meshctl new --help",
			"submit: %s is source code, and only Go, C and Rust are built automatically; build it and submit the .wasm file",
			path)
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

func setGPUs(d *Options, s Setting) error {
	n, err := Count(s.Text)
	if err == nil && (n == 0 || n > record.MaxDevices) {
		err = fmt.Errorf("%q: must be between 1 and %d", s.Text, record.MaxDevices)
	}
	d.Needs.GPUs = n
	if n == 1 { // Zero means the same, and every mesh accepts it.
		d.Needs.GPUs = 0
	}
	return err
}
