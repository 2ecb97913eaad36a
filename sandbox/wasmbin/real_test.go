package wasmbin

import (
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/sandbox/sandboxtest"

	"github.com/tetratelabs/wazero"
)

// hello returns the hello example, which is built once.
func hello(t *testing.T) []byte {
	t.Helper()
	return sandboxtest.Example(t, "hello")
}

func fromWASI(module, _ string, _, _ []byte) bool { return module == "wasi_snapshot_preview1" }

func TestGoProgram(t *testing.T) {
	b := hello(t)
	m, err := Scan(b, Rules{MayImport: fromWASI})
	if err != nil {
		t.Fatal(err)
	}
	if !m.Command || m.Reactor || !m.Names || m.Functions < 1000 || m.Memory == 0 || m.MaxMemory != MaxPages {
		t.Errorf("a Go program is %+v", m)
	}
	if !slices.Contains(m.Imports, Import{"wasi_snapshot_preview1", "fd_write"}) {
		t.Errorf("imports %v", m.Imports)
	}
}

// TestAcceptedCompiles mutates valid modules. The compiler may reject a mutant that Scan accepts, but must not crash
// or allocate excessively.
func TestAcceptedCompiles(t *testing.T) {
	rt := wazero.NewRuntimeWithConfig(t.Context(), wazero.NewRuntimeConfig().WithDebugInfoEnabled(false))
	defer rt.Close(t.Context())
	rnd := rand.New(rand.NewPCG(1, 2))
	for name, tc := range map[string]struct {
		wasm  []byte
		tries int
	}{
		"one of everything": {small(), 5000},
		"instructions": {
			fn("\x41\x00\x04\x7f\x41\x00\x05\x41\x01\x0b\x1a\x03\x40\x41\x00\x0d\x00\x0b" +
				"\x41\x00\x41\x00\x41\x00\xfc\x08\x00\x00"),
			5000,
		},
	} {
		t.Run(name, func(t *testing.T) {
			compile(t, rt, tc.wasm)
			passed := 0
			for range tc.tries {
				b := mutate(rnd, tc.wasm)
				if _, err := Scan(b, Rules{MayImport: anything}); err == nil {
					compile(t, rt, b)
					passed++
				}
			}
			t.Logf("%d of %d changed modules pass the scan", passed, tc.tries)
		})
	}
}

// mutate changes one to three bytes of a copy of b.
func mutate(rnd *rand.Rand, b []byte) []byte {
	b = slices.Clone(b)
	for range 1 + rnd.IntN(3) {
		b[rnd.IntN(len(b))] ^= 1 << rnd.IntN(8)
	}
	return b
}

func compile(t *testing.T, rt wazero.Runtime, b []byte) {
	t.Helper()
	n := allocated(func() {
		if m, err := rt.CompileModule(t.Context(), b); err == nil {
			m.Close(t.Context())
		}
	})
	if n > 16<<20 {
		t.Errorf("compiling %d bytes allocated %d: % x", len(b), n, b)
	}
}

func TestValidModulesCompile(t *testing.T) {
	rt := wazero.NewRuntime(t.Context())
	defer rt.Close(t.Context())
	valid := map[string][]byte{"one of everything": small()}
	if long() { // TestRewrittenGoProgram already compiles the rewritten form
		valid["Go"] = hello(t)
	}
	for name, b := range valid {
		m, err := rt.CompileModule(t.Context(), b)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		m.Close(t.Context())
	}
}
