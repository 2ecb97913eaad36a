// Package transformer keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/train/transformer].
package transformer

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/train/transformer"
)

type (
	Base     = transformer.Base
	Network  = transformer.Network
	Sequence = transformer.Sequence
	Team     = transformer.DataParallelGroup
	Thin     = transformer.LoRAConfig
)

func Adapt(b transformer.Base, length int, batch int, thin transformer.LoRAConfig) (*transformer.Network, error) {
	return transformer.Adapt(b, length, batch, thin)
}

func New(dev kernel.Device, c llm.Config, length int, batch int, seed uint64) (*transformer.Network, error) {
	return transformer.New(dev, c, length, batch, seed)
}

func Resume(dev kernel.Device, f *gguf.File, length int, batch int, steps int) (*transformer.Network, error) {
	return transformer.Resume(dev, f, length, batch, steps)
}
