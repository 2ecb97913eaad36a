// Package lessons keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/train/dataset].
package lessons

import (
	"io"

	"idlemesh/gpu/model/train/dataset"
	"idlemesh/gpu/model/train/transformer"
)

var ErrFormat = dataset.ErrFormat

type Lesson = dataset.Example

func Batch(all []transformer.Sequence, size int, step int, seed uint64) []transformer.Sequence {
	return dataset.Batch(all, size, step, seed)
}

func Read(r io.Reader) ([]dataset.Example, error) { return dataset.Read(r) }
