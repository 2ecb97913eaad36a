// Package engine keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/batching].
package engine

import (
	"idlemesh/gpu/model/batching"
	"idlemesh/gpu/model/llm"
)

type Engine = batching.Engine

func New(model *llm.Batch, ownWork func() uint64) *batching.Engine {
	return batching.New(model, ownWork)
}
