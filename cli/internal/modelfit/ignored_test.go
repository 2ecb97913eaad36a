package modelfit

import (
	"testing"

	"idlemesh/cli/internal/serving/preflight"
	"idlemesh/cli/internal/toolchain/bundled"
	"idlemesh/mesh/client"
)

func TestEveryBundledModuleSaysWhatItIgnores(t *testing.T) {
	for _, name := range bundled.Names() {
		if warnings, known := preflight.Ignored(name, new(client.Request)); !known || len(warnings) > 0 {
			t.Errorf("%s: known is %t, and an empty job gets the warnings %q", name, known, warnings)
		}
	}
}
