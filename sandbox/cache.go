package sandbox

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"idlemesh/sandbox/frame"
	"idlemesh/sandbox/internal/codecache"
	"idlemesh/sandbox/internal/sharedcode"
)

// Compiled modules are cached in Config.Dir, in one directory per tenant and one subdirectory per module. Each entry
// is written by a dedicated process that runs no guest code, or copied from Config.Release. A worker reads its
// tenant's entries through hard links in a private directory.

// smallModule is the size in bytes up to which the worker compiles a module itself, because that is faster than
// starting a compiler process.
const smallModule = 64 << 10

// workersDir is the subdirectory of Config.Dir that holds the workers' private directories.
const workersDir = "workers"

// workerDir creates a private directory for a worker. The first call also removes directories left behind by an agent
// that was killed.
func (p *Pool) workerDir() (string, error) {
	if p.cfg.Dir == "" {
		return "", nil
	}
	all := filepath.Join(p.cfg.Dir, workersDir)
	var err error
	p.sweep.Do(func() { err = os.RemoveAll(all) })
	if err = errors.Join(err, os.MkdirAll(all, 0o700)); err != nil {
		return "", err
	}
	return os.MkdirTemp(all, "")
}

// hasLostDir reports whether a worker's directory has been deleted, for example by a cleaner of temporary files. The
// worker is confined to the directory that it started with, so it could not read a new one of the same name.
func (w *worker) hasLostDir() bool {
	_, err := os.Stat(w.dir)
	return w.dir != "" && err != nil
}

// ensureCompiled loads the machine code of the run's module into the tenant's worker, compiling the module if
// necessary. If compilation ends the run, for example because the module is invalid or takes too long, ensureCompiled
// returns the run's Result and true.
func (p *Pool) ensureCompiled(
	ctx context.Context, tenant string, tw *tenantWorker, s Spec, h Host,
) (end Result, ended bool, err error) {
	w := tw.w
	if w.dir == "" || s.Module.Size <= smallModule {
		return end, false, nil
	}
	select { // Compile one module at a time per tenant.
	case tw.compiling <- struct{}{}:
		defer func() { <-tw.compiling }()
	case <-ctx.Done():
		return Result{End: Cancelled, Error: "cancelled before it started"}, true, nil
	}
	if w.linked[s.Module] {
		return end, false, nil
	}
	entry := p.cfg.entry(tenant, s.Module, compilerVersion())
	if !codecache.IsSealed(entry) {
		if end, err = p.compile(ctx, entry, p.cfg.latestEntry(tenant), s, h); err != nil || end.End != Exited {
			return end, true, err
		}
	}
	if err := link(entry, w.dir); err != nil { // not fatal: the worker compiles the module itself
		p.cfg.Log.Warn("cannot link cached compiled module", "err", err)
	}
	w.linked[s.Module] = true
	if end, err = p.load(ctx, w, s, h); err != nil || end.End != Exited {
		return end, true, err
	}
	return Result{}, false, nil
}

// load has a worker read the machine code of a run's module, which takes about 100 ms for a Go program. The run's time
// then does not depend on whether the worker has seen the module before, and no device memory is reserved meanwhile.
func (p *Pool) load(ctx context.Context, w *worker, s Spec, h Host) (Result, error) {
	p.activity.begin()
	defer p.activity.end()
	only := Spec{Module: s.Module, Limits: s.Limits}
	body, err := frame.Encode(only)
	if err != nil {
		return Result{}, err
	}
	onlyReads := struct{ Host }{h} // Requests and notices wait for the run itself.
	return p.serve(ctx, w, frame.TypeLoad, only, onlyReads, body)
}

// entry returns the cache directory for a tenant's compiled module. The path depends on the module's
// content-addressed blob name and on the compiler versions.
func (c Config) entry(tenant string, m Input, versions string) string {
	name := sha256.Sum256(fmt.Appendf(nil, "%q %d %d %q", m.Blob, m.Offset, m.Size, versions))
	return filepath.Join(c.tenantDir(tenant), fmt.Sprintf("%x", name[:16]))
}

func (c Config) tenantDir(tenant string) string {
	who := sha256.Sum256([]byte(tenant))
	return filepath.Join(c.Dir, fmt.Sprintf("%x", who[:16]))
}

// Erase stops a tenant's workers, waits for them to exit, and deletes the tenant's compiled modules. A worker must exit
// because it holds the modules in memory and through hard links. Erase fails while the tenant has an active run.
func (p *Pool) Erase(tenant string) error {
	p.mu.Lock()
	var stopped []*worker
	for _, tw := range p.tenants {
		if tw.tenant != tenant {
			continue
		}
		if tw.users > 0 {
			p.mu.Unlock()
			return errors.New("erase the worker: a run is still active")
		}
		p.dropLocked(tw)
		if tw.w != nil {
			stopped = append(stopped, tw.w)
		}
	}
	p.mu.Unlock()
	for _, w := range stopped {
		<-w.gone
	}
	if p.cfg.Dir == "" {
		return nil
	}
	return os.RemoveAll(p.cfg.tenantDir(tenant))
}

// A compilation is the task of one compiler process.
type compilation struct {
	dir        string // receives the code
	earlier    string // an entry of the same tenant, or ""
	module     Input
	host       Host
	limits     Limits
	trusted    bool // the module belongs to Config.Release
	background bool // no run has asked for the module
}

// compile creates a tenant's cache entry within the run's time limit, or replaces a damaged one. The new entry takes
// the machine code of an earlier one if that is the same.
func (p *Pool) compile(ctx context.Context, entry, earlier string, s Spec, h Host) (end Result, _ error) {
	dir, err := p.workerDir()
	if err != nil {
		return Result{}, err
	}
	defer os.RemoveAll(dir)
	c := compilation{dir: dir, module: s.Module, host: h, limits: s.Limits, earlier: earlier}
	if wasm := p.cfg.Release.find(s.Module, h); wasm != nil {
		end, err = p.copyReleaseCode(ctx, c, wasm)
	} else {
		end, err = p.runCompiler(ctx, c)
	}
	if err != nil || end.End != Exited {
		return end, err
	}
	if err := errors.Join(codecache.Seal(dir), os.RemoveAll(entry), os.MkdirAll(filepath.Dir(entry), 0o700),
		os.Rename(dir, entry), prune(p.cfg.Dir, p.cacheSize())); err != nil {
		p.cfg.Log.Warn("cannot cache compiled module", "err", err)
	}
	return end, nil
}

// runCompiler compiles a module in a separate process, and returns after that process has exited.
func (p *Pool) runCompiler(ctx context.Context, c compilation) (Result, error) {
	if !c.background {
		p.activity.begin()
		defer p.activity.end()
	}
	share := p.loadSharedCode(c.module, c.dir)
	withdraw := offerCode(c.earlier, c.dir)
	w, err := p.startIn(ctx, nil, frame.Setup{Dir: c.dir, Compiles: true, Trusted: c.trusted})
	if err != nil {
		return Result{}, err
	}
	if c.background { // Other work needs the cores now, so there is no grace period.
		stop := context.AfterFunc(ctx, func() { w.end(errIdle) })
		defer stop()
	}
	only := Spec{Module: c.module, Limits: c.limits}
	body, err := frame.Encode(only)
	if err == nil {
		err = w.conn.Send(frame.TypeBind, 0, nil)
	}
	var end Result
	if err == nil {
		end, err = p.serve(ctx, w, frame.TypeStart, only, c.host, body)
	}
	w.end(errIdle)
	<-w.gone
	err = cmp.Or(err, withdraw())
	if err == nil && end.End == Exited {
		share()
	}
	return end, err
}

// loadSharedCode gives a compiler the machine code that another test has made of the module, and returns a function
// that shares the compiler's output in turn. Outside tests, neither does anything.
func (p *Pool) loadSharedCode(module Input, dir string) (share func()) {
	shared, enabled := sharedcode.Find(module.Size)
	if !enabled {
		return func() {}
	}
	if err := shared.Load(dir); err != nil {
		p.cfg.Log.Warn("cannot load shared machine code", "err", err)
	}
	return func() {
		if err := errors.Join(shared.Store(dir), prune(shared.Root, sharedcode.MaxSize)); err != nil {
			p.cfg.Log.Warn("cannot share machine code", "err", err)
		}
	}
}

// link hard-links all files of a cache entry into dir, and marks the entry as recently used.
func link(entry, dir string) error {
	now := time.Now()
	if err := os.Chtimes(entry, now, now); err != nil {
		return err
	}
	if _, err := os.Stat(dir); err != nil { // Recreating a deleted directory would fool hasLostDir.
		return err
	}
	return filepath.WalkDir(entry, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		to := filepath.Join(dir, path[len(entry):])
		if d.IsDir() {
			return os.MkdirAll(to, 0o700)
		}
		if err := os.Link(path, to); !errors.Is(err, fs.ErrExist) { // Modules may have the same machine code.
			return err
		}
		return nil
	})
}

// prune removes the least recently used modules until the cache holds at most size bytes. Files that a worker has
// hard-linked remain on disk until that worker exits.
func prune(dir string, size int64) error {
	type entry struct {
		path string
		size int64
		used time.Time
	}
	tenants, err := filepath.Glob(filepath.Join(dir, "*", "*"))
	if err != nil {
		return err
	}
	var all []entry
	var total int64
	for _, path := range tenants {
		parent := filepath.Base(filepath.Dir(path))
		if i, err := os.Stat(path); err == nil && parent != workersDir && parent != jitDir {
			e := entry{path, sizeOf(path), i.ModTime()}
			all, total = append(all, e), total+e.size
		}
	}
	slices.SortFunc(all, func(a, b entry) int { return cmp.Or(a.used.Compare(b.used), cmp.Compare(a.path, b.path)) })
	for _, e := range all {
		if total <= size {
			break
		}
		if err := os.RemoveAll(e.path); err != nil {
			return err
		}
		total -= e.size
	}
	return nil
}

// sizeOf returns the total size in bytes of the files below dir.
func sizeOf(dir string) (n int64) {
	_ = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			if i, err := d.Info(); err == nil {
				n += i.Size()
			}
		}
		return nil // skip unreadable entries: their space could not be freed anyway
	})
	return n
}
