// Package course keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/train/trainer].
package course

import (
	"io"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/train/trainer"
)

type (
	Course = trainer.Trainer
	Plan   = trainer.Plan
)

func New(dev kernel.Device, text []byte, p trainer.Plan) (*trainer.Trainer, error) {
	return trainer.New(dev, text, p)
}

func Resume(dev kernel.Device, text []byte, r io.ReaderAt, size int64) (*trainer.Trainer, error) {
	return trainer.Resume(dev, text, r, size)
}
