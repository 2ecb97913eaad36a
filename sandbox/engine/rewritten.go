package engine

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"

	"idlemesh/sandbox"
	"idlemesh/sandbox/wasmbin"
)

// rewritten returns the module validated and instrumented for metering. The result is cached in Config.Dir because
// rewriting takes as long as loading machine code. Trusting the cache adds no risk, since write access to Dir already
// allows running machine code. The error is a badModule.
func (e *Engine) rewritten(wasm []byte, hash [32]byte) ([]byte, error) {
	path := filepath.Join(e.cfg.Dir, fmt.Sprintf("%x.v%d", hash, wasmbin.Version))
	if e.cfg.Dir != "" {
		if b, ok := readSummed(path); ok {
			return b, nil
		}
	}
	b, _, err := sandbox.Meter(wasm)
	if err != nil {
		return nil, badModule{err}
	}
	if e.cfg.Dir != "" {
		_ = writeSummed(path, b) // on failure, the next process rewrites the module again
	}
	return b, nil
}

// readSummed reads a file written by writeSummed and reports whether its checksum matches.
func readSummed(path string) ([]byte, bool) {
	b, err := os.ReadFile(path)
	if err != nil || len(b) < sha256.Size {
		return nil, false
	}
	sum := sha256.Sum256(b[sha256.Size:])
	return b[sha256.Size:], [sha256.Size]byte(b) == sum
}

// writeSummed writes b, prefixed with its SHA-256 checksum. The checksum lets readers reject a partial file.
func writeSummed(path string, b []byte) error {
	// Remove an existing file instead of overwriting it, because it may be a hard link to a cache file that other
	// workers use.
	_ = os.Remove(path)
	sum := sha256.Sum256(b)
	return os.WriteFile(path, append(sum[:], b...), 0o600)
}
