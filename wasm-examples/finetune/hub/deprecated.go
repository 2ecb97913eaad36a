// Package hub keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/huggingface].
package hub

import (
	"io"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/huggingface"
)

func Read(r io.ReaderAt, size int64, config []byte, tokenizer []byte) (*gguf.File, error) {
	return huggingface.Read(r, size, config, tokenizer)
}
