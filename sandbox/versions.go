package sandbox

import (
	"fmt"
	"runtime/debug"

	"idlemesh/sandbox/wasmbin"
)

// semantics names the behaviour of WebAssembly and WASI that stored transcripts, snapshots and receipts rely on. It is
// the release of wazero that defined this behaviour, and stays the same when the library is upgraded.
const semantics = "wazero 1.12.0"

// Versions identifies all that can affect a run's results. A transcript replays only under the same string.
func Versions() string {
	return fmt.Sprintf("%s, rewriter %d%s", semantics, wasmbin.Version, WASIVersion)
}

// compilerVersion identifies all that can affect a module's machine code, which is only ever cached.
func compilerVersion() string {
	var libraries []*debug.Module
	if info, ok := debug.ReadBuildInfo(); ok {
		libraries = info.Deps
	}
	for _, library := range libraries {
		if library.Path == "github.com/tetratelabs/wazero" {
			return Versions() + ", compiler " + library.Version
		}
	}
	return Versions()
}

// MeteredCode returns the name that follows each code offset in the stack trace of a module with DWARF, as in
// "0x1f3: metered-v8". SourceMap applies only to offsets with this name.
func MeteredCode() string { return fmt.Sprint("metered-v", wasmbin.Version) }
