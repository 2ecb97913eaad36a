package engine

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"

	"idlemesh/sandbox"
	"idlemesh/sandbox/wasmbin"
)

// rewritten returns the module validated and instrumented for metering, and its wasmbin.Module.Bound. Both are cached
// in Config.Dir because scanning takes as long as loading machine code. Trusting the cache adds no risk, since write
// access to Dir already allows running machine code. The error is a badModule.
func (e *Engine) rewritten(wasm []byte, hash [32]byte) (metered []byte, bound string, _ error) {
	separator := []byte{0}
	path := filepath.Join(e.cfg.Dir, fmt.Sprintf("%x.metered-v%d", hash, wasmbin.Version))
	if e.cfg.Dir != "" {
		if text, metered, ok := bytes.Cut(readSummed(path), separator); ok {
			return metered, string(text), nil
		}
	}
	metered, scanned, err := sandbox.Meter(wasm)
	if err != nil {
		return nil, "", badModule{err}
	}
	if e.cfg.Dir != "" { // On failure, the next process rewrites the module again.
		_ = writeSummed(path, slices.Concat([]byte(scanned.Bound), separator, metered))
	}
	return metered, scanned.Bound, nil
}

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// readSummed reads a file written by writeSummed. It returns nil unless the checksum matches.
func readSummed(path string) []byte {
	b, err := os.ReadFile(path)
	end := len(b) - crc32.Size
	if err != nil || end < 0 || binary.BigEndian.Uint32(b[end:]) != checksum(b[:end]) {
		return nil
	}
	return b[:end]
}

// writeSummed writes b and its checksum, which lets readers reject a partial file.
func writeSummed(path string, b []byte) error {
	// Remove an existing file instead of overwriting it, because it may be a hard link to a cache file that other
	// workers use.
	_ = os.Remove(path)
	return os.WriteFile(path, binary.BigEndian.AppendUint32(b, checksum(b)), 0o600)
}
