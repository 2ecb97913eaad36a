package stacktrace

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/ianlancetaylor/demangle"
)

// A trace comes from an untrusted provider, and back references can expand exponentially. A symbol and its name
// therefore have at most 2^maxSymbolBits bytes.
const maxSymbolBits = 11

// rustSymbol matches the v0 scheme, and the legacy one, whose final hash distinguishes it from that of C++.
var rustSymbol = regexp.MustCompile(`^_R|^_ZN.*17h[0-9a-f]{16}E(\.|$)`)

// withoutEmptyArguments removes the brackets that the library leaves in place of generic arguments.
var withoutEmptyArguments = strings.NewReplacer("::<>", "", "<>", "")

// Demangle returns the path of a Rust symbol without generic arguments, or the symbol if it cannot decode it.
func Demangle(symbol string) string {
	if len(symbol) > 1<<maxSymbolBits || !rustSymbol.MatchString(symbol) {
		return symbol
	}
	name := demangle.Filter(symbol, demangle.NoTemplateParams, demangle.MaxLength(maxSymbolBits))
	return cmp.Or(withoutEmptyArguments.Replace(name), symbol)
}
