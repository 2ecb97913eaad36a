package sandbox_test

import (
	"slices"
	"testing"

	"idlemesh/sandbox"
)

// withHook returns a module whose export "hook" exits with 7, beside an entry point of some type.
func withHook(entry string, results, code []byte) []byte {
	const end = 0x0b
	section := func(id byte, items ...[]byte) []byte { return append([]byte{id}, text(string(vec(items...)))...) }
	body := func(code []byte) []byte { return text(string(slices.Concat([]byte{0}, code, []byte{end}))) }
	return slices.Concat([]byte("\x00asm\x01\x00\x00\x00"),
		section(1, []byte{0x60, 1, vi32, 0}, []byte{0x60, 0, 0}, append([]byte{0x60, 0}, text(string(results))...)),
		section(2, slices.Concat(text(exitWith.module), text(exitWith.name), []byte{0, 0})),
		section(3, []byte{1}, []byte{2}),
		section(5, []byte{0, 1}),
		section(7, append(text("hook"), 0, 1), append(text(entry), 0, 2), append(text("memory"), 2, 0)),
		section(10, body(do(i32(7), call(0))), body(code)))
}

func TestHookRunsOnlyBeforeASuccessfulEnd(t *testing.T) {
	for name, test := range map[string]struct {
		module []byte
		want   uint32
	}{
		"success":           {withHook("_start", nil, do(i32(0), call(0))), 7},
		"failure":           {withHook("_start", nil, do(i32(3), call(0))), 3},
		"the last step":     {withHook("step", []byte{vi32}, i32(0)), 7},
		"an exit in a step": {withHook("step", []byte{vi32}, do(i32(0), call(0), i32(1))), 7},
	} {
		wasm, err := sandbox.CallAtExit(test.module, "hook")
		if err != nil {
			t.Fatal(name, err)
		}
		res := newEngine(t, false).Run(t.Context(), spec(wasm), newHost(wasm), nil)
		if res.End != sandbox.Exited || res.Exit != test.want {
			t.Errorf("%s: the run has ended with %+v, want the exit code %d", name, res, test.want)
		}
	}
}
