// Package weights keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/train/weights].
package weights

import (
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/weights"
)

type (
	Device = kernel.Device
	Rule   = weights.AdamW
	Set    = weights.Set
	Tensor = weights.Tensor
	Weight = weights.Weight
)

func New(dev kernel.Device, all []weights.Tensor) (*weights.Set, error) { return weights.New(dev, all) }
