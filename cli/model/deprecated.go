// Package model keeps an old import path working.
//
// Deprecated: Use [idlemesh/mesh/serving/preflight].
package model

import (
	"idlemesh/gpu/model/llm"
	"idlemesh/mesh/client"
	"idlemesh/mesh/serving/preflight"
)

type Facts = preflight.Facts

func Inspect(path string, room llm.BatchLimits) (preflight.Facts, []string, error) {
	return preflight.Inspect(path, room)
}

func Prepare(r *client.Request) (uint64, error) { return preflight.Prepare(r) }
