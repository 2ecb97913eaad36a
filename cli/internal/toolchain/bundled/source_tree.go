package bundled

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"runtime"
	"slices"

	"idlemesh/cli/internal/toolchain/sdk"
	examples "idlemesh/wasm-examples"
)

// sourceTree returns a Go module with the SDK and the examples.
func sourceTree() sdk.Tree {
	tree := sdk.Module(sdk.Origin())
	tree.AddPackages("wasm-examples", examples.Source())
	return tree
}

// hashOf identifies the contents of a tree and the Go release that built meshctl.
func hashOf(t sdk.Tree) string {
	h := sha256.New()
	fmt.Fprintln(h, runtime.Version())
	for _, name := range slices.Sorted(maps.Keys(t)) {
		fmt.Fprintf(h, "%s %d\n%s", name, len(t[name]), t[name])
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:8])
}
