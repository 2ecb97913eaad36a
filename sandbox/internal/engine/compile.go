package engine

import (
	"context"
	"errors"
	"io/fs"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/experimental"

	"idlemesh/sandbox"
)

// Compile compiles a module into Config.Dir for use by other processes, or loads it from there. The engine keeps the
// machine code for its own runs. Compile does not run the module.
func (e *Engine) Compile(ctx context.Context, module sandbox.Input, h sandbox.Host) sandbox.Result {
	m, err := e.mods.get(ctx, module, h)
	switch {
	case err != nil && ctx.Err() != nil: // the compiler reports cancellation as a module error
		return sandbox.Result{End: sandbox.Cancelled, Error: "cancelled"}
	case errors.As(err, new(badModule)):
		return sandbox.Result{End: sandbox.BadModule, Error: readable(err.Error())}
	case err != nil:
		return sandbox.Result{End: sandbox.NodeLost, Error: readable(err.Error())}
	}
	e.mods.put(m)
	return sandbox.Result{End: sandbox.Exited}
}

// compile returns the machine code of a module, using the cache in Config.Dir if possible.
func (e *Engine) compile(ctx context.Context, wasm []byte) (wazero.CompiledModule, error) {
	ctx = experimental.WithCompilationWorkers(ctx, e.cfg.CompileThreads)
	code, err := e.rt.CompileModule(ctx, wasm)
	if !errors.Is(err, fs.ErrPermission) {
		return code, err
	}
	// CompileModule could not store the machine code, because the cache directory is read-only. The code is still in
	// wazero's in-memory cache, so calling CompileModule again succeeds. The second call adds an extra reference to
	// the code, which Close releases.
	if code, err = e.rt.CompileModule(ctx, wasm); err == nil {
		err = code.Close(ctx)
	}
	return code, err
}
