// Package examples embeds the Go sources of the example modules, so that meshctl can build them without a clone.
package examples

import "embed"

//go:embed */*.go */internal/*/*.go chat/service/*.go internal/tensorhost/*.go
var source embed.FS

// Source returns the Go files of the examples, with paths relative to this directory.
func Source() embed.FS { return source }
