//go:build slow

package main

import (
	"path/filepath"

	"idlemesh/cli/localnode"
	"idlemesh/mesh/node"
)

func benchFile(home string) string { return filepath.Join(localnode.NodeBase(home), node.BenchFile) }
