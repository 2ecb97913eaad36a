package engine

import (
	"context"
	"fmt"

	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"

	"idlemesh/sandbox"
)

// maxSubscriptions is the maximum number of subscriptions in one poll_oneoff call.
const maxSubscriptions = 4096

// linkWASI instantiates the WASI preview 1 host module, using this package's implementations of some functions and
// wazero's for the rest. Each function is wrapped so that it charges fuel, aborts the guest if the run was stopped,
// and rejects arguments that would cause huge allocations.
func (e *Engine) linkWASI(ctx context.Context) error {
	compiled, err := wasi_snapshot_preview1.NewBuilder(e.rt).Compile(ctx)
	if err != nil {
		return err
	}
	b := e.rt.NewHostModuleBuilder(wasi_snapshot_preview1.ModuleName)
	for name, def := range compiled.ExportedFunctions() {
		body, ok := def.GoFunction().(api.GoModuleFunction)
		if !ok {
			return fmt.Errorf("WASI function %s has no implementation", name)
		}
		b.NewFunctionBuilder().WithGoModuleFunction(wrapWASI(name, body), def.ParamTypes(), def.ResultTypes()).
			WithName(name).Export(name)
	}
	_, err = b.Instantiate(ctx)
	return err
}

func wrapWASI(name string, body api.GoModuleFunction) api.GoModuleFunc {
	refuse, own := wasiChecks[name], calls[name]
	return func(ctx context.Context, m api.Module, stack []uint64) {
		r := runOf(ctx)
		r.charge(sandbox.WASIFuel + r.argumentFuel(name, stack))
		if refuse != nil {
			if errno := refuse(stack); errno != 0 {
				stack[0] = errno
				return
			}
		}
		if own != nil {
			stack[0] = uint64(own(call{r, r.sys.fs, m.Memory(), stack}))
		} else {
			body.Call(ctx, m, stack)
		}
		r.charge(r.sys.moved / sandbox.BytesPerFuel)
		r.sys.moved = 0
	}
}

// argumentFuel returns the fuel that a WASI call costs because of its arguments, excluding the bytes that it
// transfers.
func (r *run) argumentFuel(name string, s []uint64) uint64 {
	switch name {
	case "args_get", "environ_get":
		return r.argBytes() / sandbox.BytesPerFuel
	case "poll_oneoff":
		return uint64(min(uint32(s[2]), maxSubscriptions)) * sandbox.EachFuel
	case "fd_read", "fd_write", "fd_pread", "fd_pwrite":
		return uint64(min(uint32(s[2]), maxVectors)) * sandbox.EachFuel
	}
	return 0
}

// argBytes returns the total size of the arguments and the environment.
func (r *run) argBytes() (n uint64) {
	for _, a := range r.spec.Args {
		n += uint64(len(a)) + 1
	}
	for k, v := range r.spec.Env {
		n += uint64(len(k)+len(v)) + 2
	}
	return n
}

// maxVectors is the maximum number of iovecs in one read or write.
const maxVectors = 1024

func checkVectorCount(s []uint64) uint64 {
	if uint32(s[2]) > maxVectors {
		return errnoINVAL
	}
	return 0
}

// wasiChecks reject arguments that would cause an unbounded allocation or an integer overflow.
var wasiChecks = map[string]func(stack []uint64) (errno uint64){
	"fd_read": checkVectorCount, "fd_write": checkVectorCount, "fd_pread": checkVectorCount,
	"fd_pwrite": checkVectorCount,
	"poll_oneoff": func(s []uint64) uint64 {
		if uint32(s[2]) > maxSubscriptions {
			return errnoINVAL
		}
		return 0
	},
}

func runOf(ctx context.Context) *run {
	r, ok := ctx.Value(runKey{}).(*run)
	if !ok {
		panic("host function called outside a run")
	}
	return r
}

// stoppedCode is a placeholder exit code. It is never reported, because a stopped run has its own end reason.
const stoppedCode = 1
