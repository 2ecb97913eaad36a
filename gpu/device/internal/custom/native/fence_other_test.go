//go:build !unix

package native

import (
	"slices"
	"testing"
)

// fenced only copies the bytes on this system.
func fenced(_ *testing.T, contents []byte, _ bool) ([]byte, func()) {
	return slices.Clone(contents), func() {}
}
