package jobspec

import (
	"slices"
	"testing"
)

func TestCargosMessagesNameTheModule(t *testing.T) {
	const messages = `{"reason":"compiler-artifact","filenames":["/p/libidlemesh.rlib","/p/libidlemesh.rmeta"]}
a macro's output
{"reason":"compiler-artifact","filenames":["/p/module.wasm"]}
{"reason":"build-finished","success":true}
`
	if got := modulesIn(messages); !slices.Equal(got, []string{"/p/module.wasm"}) {
		t.Errorf("got %q", got)
	}
}
