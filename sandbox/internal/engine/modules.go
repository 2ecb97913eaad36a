package engine

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"sync"

	"github.com/tetratelabs/wazero"

	"idlemesh/sandbox"
	"idlemesh/sandbox/wasmbin"
)

// maxModule is the maximum module size in bytes. It matches the admission limit.
const maxModule = 64 << 20

// expansion is the estimated memory use of a compiled module, as a multiple of its Wasm size. Measured machine code
// is 2 to 4 times the Wasm size, and other data takes about as much again.
const expansion = 6

// A module is compiled once and instantiated by many runs.
type module struct {
	hash [32]byte
	size uint64
	code wazero.CompiledModule
	data []wasmbin.Segment // of the initial memory, which code lacks

	steps      bool   // the module exports step or serve instead of _start
	serves     bool   // that export is serve, so the module is a durable service
	noSnapshot string // why the module cannot be snapshotted; empty if it can

	kernels map[string][]byte // the module's own kernels, by name

	// This mutex serialises instantiations until one has succeeded. It is needed because wazero builds internal
	// tables during the first instantiation, and later reads them without a lock.
	first sync.Mutex
	ready bool

	users int    // reference count; guarded by moduleCache.mu
	used  uint64 // moduleCache.clock at the last use; guarded by moduleCache.mu
}

// A moduleCache is an engine's LRU cache of compiled modules, bounded by Config.Code.
type moduleCache struct {
	eng *Engine

	compile sync.Mutex // serialises compilation, which already uses several threads per module

	mu     sync.Mutex
	names  map[sandbox.Input][32]byte // content hash of each known input
	byHash map[[32]byte]*module
	total  uint64
	clock  uint64
}

func (ms *moduleCache) init(e *Engine) {
	ms.eng, ms.names, ms.byHash = e, map[sandbox.Input][32]byte{}, map[[32]byte]*module{}
}

// A badModule is an error caused by the tenant's module, not by the node.
type badModule struct{ err error }

func (b badModule) Error() string { return b.err.Error() }

// get returns the compiled form of the Wasm module stored in the given input. The caller must release it with put.
// The error is a badModule unless the Host or the cache failed.
func (ms *moduleCache) get(ctx context.Context, name sandbox.Input, h sandbox.Host) (*module, error) {
	if m := ms.lookupName(name); m != nil {
		return m, nil
	}
	ms.compile.Lock()
	defer ms.compile.Unlock()
	if m := ms.lookupName(name); m != nil {
		return m, nil
	}
	wasm, err := load(h, name)
	if err != nil {
		return nil, err
	}
	hash := sha256.Sum256(wasm)
	if m := ms.lookupHash(name, hash); m != nil {
		return m, nil
	}
	metered, bound, err := ms.eng.rewritten(wasm, hash)
	if err != nil {
		return nil, err
	}
	size := uint64(len(metered))
	metered, data := wasmbin.SplitCode(metered)
	if size <= maxWithOffsets && wasmbin.DWARF(wasm)[".debug_line"] != nil {
		metered = withCodeOffsets(metered)
	}
	code, err := ms.eng.compile(ctx, metered)
	if errors.As(err, new(*fs.PathError)) { // The module is not to blame for the directory of machine code.
		return nil, err
	}
	if err != nil {
		return nil, badModule{err}
	}
	kernels, kernelsSize := embeddedKernels(wasm)
	m := &module{hash: hash, size: expansion*size + kernelsSize, code: code, data: data, kernels: kernels}
	if _, isCommand := code.ExportedFunctions()["_start"]; !isCommand {
		m.steps, m.noSnapshot = true, bound
		m.serves = code.ExportedFunctions()["step"] == nil
	}
	return ms.add(ctx, name, m), nil
}

func (ms *moduleCache) lookupName(name sandbox.Input) *module {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	hash, ok := ms.names[name]
	if !ok {
		return nil
	}
	return ms.useLocked(hash)
}

func (ms *moduleCache) lookupHash(name sandbox.Input, hash [32]byte) *module {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	m := ms.useLocked(hash)
	if m != nil {
		ms.nameLocked(name, hash)
	}
	return m
}

func (ms *moduleCache) useLocked(hash [32]byte) *module {
	m := ms.byHash[hash]
	if m != nil {
		ms.clock++
		m.users, m.used = m.users+1, ms.clock
	}
	return m
}

// nameLocked remembers the content hash of a module input. When the map is full it is simply cleared, because it is
// cheap to rebuild.
func (ms *moduleCache) nameLocked(name sandbox.Input, hash [32]byte) {
	if len(ms.names) >= 1024 {
		clear(ms.names)
	}
	ms.names[name] = hash
}

// add inserts m with one reference and evicts least recently used modules while the cache is over its limit.
func (ms *moduleCache) add(ctx context.Context, name sandbox.Input, m *module) *module {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	ms.byHash[m.hash] = m
	ms.total += m.size
	ms.nameLocked(name, m.hash)
	ms.useLocked(m.hash)
	for ms.total > ms.eng.cfg.Code && ms.evictLocked(ctx) {
	}
	return m
}

func (ms *moduleCache) evictLocked(ctx context.Context) bool {
	var oldest *module
	for _, m := range ms.byHash {
		if m.users == 0 && (oldest == nil || m.used < oldest.used) {
			oldest = m
		}
	}
	if oldest == nil {
		return false
	}
	delete(ms.byHash, oldest.hash)
	ms.total -= oldest.size
	oldest.code.Close(ctx)
	return true
}

func (ms *moduleCache) put(m *module) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	m.users--
}

func load(h sandbox.Host, in sandbox.Input) ([]byte, error) {
	if in.Size < 0 || in.Size > maxModule {
		return nil, badModule{fmt.Errorf("the module has %d bytes, at most %d are allowed", in.Size, maxModule)}
	}
	r, err := h.Open(in.Blob)
	if err != nil {
		return nil, err
	}
	b := make([]byte, in.Size)
	if n, err := r.ReadAt(b, in.Offset); n < len(b) {
		return nil, fmt.Errorf("module ends after %d of %d bytes: %w", n, len(b), err)
	}
	return b, nil
}
