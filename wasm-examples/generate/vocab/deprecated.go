// Package vocab keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/tokenizer].
package vocab

import (
	"io"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/tokenizer"
)

const None = tokenizer.None

type Tokenizer = tokenizer.Tokenizer

func Bytes() []string { return tokenizer.Bytes() }

func Of(f *gguf.File, n int) (*tokenizer.Tokenizer, error) { return tokenizer.FromGGUF(f, n) }

func Read(r io.Reader, n int) (*tokenizer.Tokenizer, error) { return tokenizer.Read(r, n) }
