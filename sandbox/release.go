package sandbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime"

	"golang.org/x/sys/cpu"
	"lukechampine.com/blake3"

	"idlemesh/sandbox/internal/codecache"
)

// maxReleaseCode is the size in bytes to which a Release's directory is pruned.
const maxReleaseCode = 512 << 20

// A Release holds the machine code of the modules that came with this program. Each is compiled once, from its local
// file and with all cores, and every tenant that submits the same bytes gets a copy. Pools may share a Release, and the
// processes of one user may share its directory. It also holds what the CUDA driver has compiled from this program's
// kernels.
type Release struct {
	modules  func() []ReleaseModule
	compiler string // identifies this program and the CPU's features
	code     codecache.Cache
}

// A ReleaseModule is a Wasm file that the machine's owner trusts.
type ReleaseModule struct {
	Path string
	// Precompile has Pool.Precompile compile the module before its first use.
	Precompile bool
}

// NewRelease returns a Release that keeps its machine code in dir. The function modules lists the release's modules,
// and is called whenever a tenant runs a module that it has not run before.
func NewRelease(dir string, modules func() []ReleaseModule) *Release {
	compiler := fmt.Sprintln(compilerVersion(), runtime.GOOS, runtime.GOARCH, cpu.X86, cpu.ARM64)
	program, _ := os.Executable()
	if info, err := os.Stat(program); err == nil { // Builds between releases have the same version.
		compiler += fmt.Sprintln(info.Size(), info.ModTime().UnixNano())
	}
	return &Release{modules, compiler, codecache.Cache{Dir: dir, MaxSize: maxReleaseCode}}
}

// find returns the release's module that has the same bytes as a tenant's, or nil.
func (r *Release) find(module Input, h Host) []byte {
	if r == nil {
		return nil
	}
	for _, m := range r.modules() {
		if info, err := os.Stat(m.Path); err != nil || info.Size() != module.Size {
			continue
		}
		blob, err := h.Open(module.Blob)
		if err != nil {
			return nil // The compiler reports the error.
		}
		submitted := make([]byte, module.Size)
		n, _ := blob.ReadAt(submitted, module.Offset)
		if own, err := os.ReadFile(m.Path); err == nil && bytes.Equal(own, submitted[:n]) {
			return own
		}
	}
	return nil
}

func (r *Release) key(wasm []byte) codecache.Key {
	return blake3.Sum256(fmt.Appendf(nil, "%s%x", r.compiler, blake3.Sum256(wasm)))
}

// copyReleaseCode fills a compilation's directory with the code of one of the release's modules, which it compiles if
// no process has done so.
func (p *Pool) copyReleaseCode(ctx context.Context, c compilation, wasm []byte) (Result, error) {
	code, key := &p.cfg.Release.code, p.cfg.Release.key(wasm)
	waiting, cancel := context.WithTimeout(ctx, Spec{Limits: c.limits}.Timeout())
	defer cancel()
	unlock := code.Lock(waiting, key)
	defer unlock()
	if ctx.Err() != nil {
		return Result{End: Cancelled, Error: "cancelled before it started"}, nil
	}
	err := code.Load(key, c.dir)
	if err == nil {
		return Result{End: Exited}, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		p.cfg.Log.Warn("compiling a bundled module again", "err", err)
	}
	if err := errors.Join(os.RemoveAll(c.dir), os.Mkdir(c.dir, 0o700)); err != nil {
		return Result{}, err
	}
	c.module = Input{Blob: "module", Size: int64(len(wasm))}
	c.host = moduleHost(wasm)
	c.trusted, c.earlier = true, "" // All tenants get this code, so it must owe nothing to one of them.
	end, err := p.runCompiler(ctx, c)
	if err == nil && end.End == Exited {
		if err := code.Store(key, c.dir); err != nil {
			p.cfg.Log.Warn("cannot share the code of a bundled module", "err", err)
		}
	}
	return end, err
}

// A moduleHost gives a compiler one module, and nothing of any tenant's.
type moduleHost []byte

func (h moduleHost) Open(string) (io.ReaderAt, error)    { return bytes.NewReader(h), nil }
func (moduleHost) Create(string) (io.WriteCloser, error) { return nil, errors.ErrUnsupported }
func (moduleHost) Event(Event)                           {}
