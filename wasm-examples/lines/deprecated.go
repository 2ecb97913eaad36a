// Package lines keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/lines].
package lines

import (
	"io"

	"idlemesh/gpu/model/lines"
)

func Each(r io.Reader, longest int, do func(line string) error) error {
	return lines.Each(r, longest, do)
}

func Plain(text []byte) []byte { return lines.Plain(text) }
