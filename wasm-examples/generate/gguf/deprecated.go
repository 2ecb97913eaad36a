// Package gguf keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/gguf].
package gguf

import (
	"io"

	"idlemesh/gpu/model/gguf"
)

const (
	BF16  = gguf.BF16
	F16   = gguf.F16
	F32   = gguf.F32
	IQ4NL = gguf.IQ4NL
	IQ4XS = gguf.IQ4XS
	Q2K   = gguf.Q2K
	Q3K   = gguf.Q3K
	Q4    = gguf.Q4
	Q41   = gguf.Q41
	Q4K   = gguf.Q4K
	Q50   = gguf.Q50
	Q51   = gguf.Q51
	Q5K   = gguf.Q5K
	Q6K   = gguf.Q6K
	Q8    = gguf.Q8
)

var ErrFormat = gguf.ErrFormat

type (
	File   = gguf.File
	Part   = gguf.Part
	Tensor = gguf.Tensor
	Type   = gguf.Type
)

func Get[T any](f *gguf.File, name string) (T, error) { return gguf.Get[T](f, name) }

func Is(begin []byte) bool { return gguf.Is(begin) }

func New(r io.ReaderAt, values map[string]any, tensors map[string]gguf.Tensor) *gguf.File {
	return gguf.New(r, values, tensors)
}

func Read(r io.ReaderAt, size int64) (*gguf.File, error) { return gguf.Read(r, size) }

func ReadSplit(open func(part int) (*io.SectionReader, error)) (*gguf.File, error) {
	return gguf.ReadSplit(open)
}

func Types() []gguf.Type { return gguf.Types() }

func Write(w io.Writer, values map[string]any, parts []gguf.Part) error {
	return gguf.Write(w, values, parts)
}
