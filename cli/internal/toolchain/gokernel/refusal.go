package gokernel

import (
	"fmt"
	"go/types"
	"strings"
)

// refuse ends the translation. Its text is a cause and a next step, with a semicolon between them. The author cannot
// change a library, so there the next step is replaced by one that avoids the call.
func (t *translator) refuse(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if f := t.libraryCall(); f != nil {
		cause, _, _ := strings.Cut(text, "; ")
		text = cause + "; " + alternativeTo(f)
	}
	t.refuseUse("%s", text)
}

// refuseUse ends the translation with a cause and a next step. Unlike refuse, it keeps that step when the cause lies in
// a library, so the step must be one that the kernel's author can take.
func (t *translator) refuseUse(format string, args ...any) {
	where := t.line(t.pos)
	if f := t.libraryCall(); f != nil {
		where += ": in the call of " + f.Pkg().Name() + "." + functionName(f)
		if t.libraryPos.IsValid() {
			where += ", at " + t.line(t.libraryPos)
		}
	}
	panic(failure{fmt.Errorf("%s: %s", where, fmt.Sprintf(format, args...))})
}

// libraryCall returns the library's function that the author's current line calls, or nil in the author's own code.
func (t *translator) libraryCall() (called *types.Func) {
	for f := t.frame; f != nil && f.pkg.isLibrary; f = f.caller {
		called = f.function
	}
	if called != nil && called.Pkg().Path() == preludePath {
		return nil
	}
	return called
}

func alternativeTo(f *types.Func) string {
	if path := f.Pkg().Path(); path == "math/rand" || path == "math/rand/v2" {
		return "use rng := rand.NewPCG(seed, item) of math/rand/v2 by itself, where " +
			"float64(rng.Uint64()>>11) / (1 << 53) is uniform in [0, 1)"
	}
	return "call it in the module and pass the result, or write a function of your own for the kernel"
}
