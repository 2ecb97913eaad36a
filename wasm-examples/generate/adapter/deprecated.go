// Package adapter keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/lora].
package adapter

import (
	"io"

	"idlemesh/gpu/model/lora"
)

var ErrFormat = lora.ErrFormat

type (
	Adapter = lora.Adapter
	Tensor  = lora.Tensor
)

func Read(r io.Reader) (*lora.Adapter, error) { return lora.Read(r) }
