// Package catalogue keeps an old import path working.
//
// Deprecated: Use [idlemesh/mesh/serving/catalogue].
package catalogue

import (
	"context"

	"idlemesh/gpu/model/llm"
	"idlemesh/mesh/serving/catalogue"
)

const Label = catalogue.Label

var ErrNotFound = catalogue.ErrNotFound

type (
	Catalogue = catalogue.Catalogue
	Entry     = catalogue.Entry
	Figure    = catalogue.DeviceStats
	File      = catalogue.File
	Hub       = catalogue.Hub
	Place     = catalogue.Placement
	Progress  = catalogue.Progress
	Survey    = catalogue.Stats
)

func CheckName(name string) error { return catalogue.CheckName(name) }

func Describe(
	ctx context.Context, path string, room llm.BatchLimits, progress catalogue.Progress,
) (catalogue.Entry, error) {
	return catalogue.Describe(ctx, path, room, progress)
}

func NameOf(path string) string { return catalogue.NameOf(path) }

func OnHub(text string) bool { return catalogue.OnHub(text) }
