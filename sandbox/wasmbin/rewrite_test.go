package wasmbin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"
	"github.com/tetratelabs/wazero/sys"
)

func rewrite(t testing.TB, b []byte) []byte {
	t.Helper()
	out, _, err := Rewrite(b, Rules{MayImport: anything})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// A harness runs original or rewritten modules with a fuel meter and WASI.
type harness struct {
	rt    wazero.Runtime
	slice int64 // fuel per refill; zero means 1,000,000
	limit int64 // fuel that a run may use; zero means no limit
	calls int   // number of refuel calls
	given int64
	deep  bool // refuel reported a call stack overflow
}

const outOfFuel, tooDeep = 77, 78 // exit codes

func newHarness(t testing.TB, interpreter bool) *harness {
	t.Helper()
	ctx := context.Background()
	cfg := wazero.NewRuntimeConfigCompiler()
	if interpreter {
		cfg = wazero.NewRuntimeConfigInterpreter()
	}
	b := &harness{rt: wazero.NewRuntimeWithConfig(ctx, cfg.WithMemoryLimitPages(1024).WithDebugInfoEnabled(false))}
	t.Cleanup(func() { b.rt.Close(ctx) })
	wasi_snapshot_preview1.MustInstantiate(ctx, b.rt)
	_, err := b.rt.NewHostModuleBuilder(HostModule).NewFunctionBuilder().
		WithGoModuleFunction(api.GoModuleFunc(b.refuel), []api.ValueType{api.ValueTypeI32},
			nil).Export(HostRefuel).Instantiate(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func (b *harness) refuel(_ context.Context, m api.Module, s []uint64) {
	b.calls++
	if uint32(s[0]) != 0 { // the upper 32 bits are undefined
		b.deep = true
		panic(sys.NewExitError(tooDeep))
	}
	g := m.ExportedGlobal(Fuel).(api.MutableGlobal)
	more := max(b.slice, 1)
	if b.slice == 0 {
		more = 1_000_000
	}
	if b.limit > 0 {
		if more = min(more, b.limit-b.given); more <= 0 {
			panic(sys.NewExitError(outOfFuel))
		}
	}
	for int64(g.Get()) < 0 && more > 0 {
		g.Set(g.Get() + uint64(more))
		b.given += more
		if b.limit > 0 {
			more = min(more, b.limit-b.given)
		}
	}
	if int64(g.Get()) < 0 {
		panic(sys.NewExitError(outOfFuel))
	}
}

// A runResult holds the observable results of one run.
type runResult struct {
	out    string
	err    string
	exit   uint32
	memory string
	fuel   int64
}

func plainConfig() wazero.ModuleConfig {
	return wazero.NewModuleConfig().WithName("").WithStartFunctions()
}

// run calls a command's _start.
func (b *harness) run(t testing.TB, wasm []byte, args ...string) runResult {
	t.Helper()
	r, err := b.try(wasm, args...)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// try is like run but returns an error if the module cannot be compiled or instantiated.
func (b *harness) try(wasm []byte, args ...string) (r runResult, _ error) {
	ctx := context.Background()
	code, err := b.rt.CompileModule(ctx, wasm)
	if err != nil {
		return r, err
	}
	defer code.Close(ctx)
	var out bytes.Buffer
	m, err := b.rt.InstantiateModule(ctx, code, plainConfig().
		WithStdout(&out).WithStderr(&out).WithArgs(append([]string{"m"}, args...)...).WithEnv("PWD", "/"))
	if err != nil {
		return r, err
	}
	defer m.Close(ctx)
	b.calls, b.given, b.deep = 0, 0, false
	for _, name := range []string{Start, "_start"} {
		if f := m.ExportedFunction(name); f != nil && err == nil {
			_, err = f.Call(ctx)
		}
	}
	if exit, ok := errors.AsType[*sys.ExitError](err); ok {
		r.exit = exit.ExitCode()
	} else if err != nil {
		r.err = err.Error()
	}
	r.out = out.String()
	if g := m.ExportedGlobal(Fuel); g != nil {
		r.fuel = b.given - int64(g.Get())
	}
	if mem := m.ExportedMemory("memory"); mem != nil {
		all, _ := mem.Read(0, mem.Size())
		r.memory = fmt.Sprintf("%d bytes, %08x", mem.Size(), crc32.ChecksumIEEE(all))
	}
	return r, nil
}

// memory returns the first eight bytes of a command's memory after it ran.
func (b *harness) memory(t testing.TB, wasm []byte) []byte {
	t.Helper()
	m, err := b.rt.InstantiateWithConfig(context.Background(), wasm, plainConfig().WithStartFunctions("_start"))
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close(context.Background())
	v, _ := m.Memory().Read(0, 8)
	return slices.Clone(v)
}

// littleEndianHex formats b as a little-endian hexadecimal number.
func littleEndianHex(b []byte) string {
	slices.Reverse(b)
	return fmt.Sprintf("%x", b)
}
