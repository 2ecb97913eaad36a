package sandbox

import (
	"fmt"
	"runtime/debug"
	"strings"

	"idlemesh/sandbox/wasmbin"
)

// Versions returns the versions of the software in this program that can affect a run's results.
func Versions() string {
	wazero := "unknown"
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, d := range info.Deps {
			if d.Path == "github.com/tetratelabs/wazero" {
				wazero = d.Version
			}
		}
	}
	return fmt.Sprintf("wazero %s, rewriter %d", strings.TrimPrefix(wazero, "v"), wasmbin.Version) + WASIVersion
}

// MeteredCode returns the name that follows each code offset in the stack trace of a module with DWARF, as in
// "0x1f3: metered-v8". SourceMap applies only to offsets with this name.
func MeteredCode() string { return fmt.Sprint("metered-v", wasmbin.Version) }
