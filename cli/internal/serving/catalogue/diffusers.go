package catalogue

import (
	"errors"
	"slices"

	"idlemesh/gpu/model/pipeline"
)

// ErrNotExported refuses a pipeline of the diffusers library, whose code only Python can run.
var ErrNotExported = errors.New("it is a diffusers pipeline, which must be exported first")

// needsExport reports whether a repository's file names show a diffusers pipeline that has not been exported yet.
func needsExport(names []string) bool {
	return slices.Contains(names, "model_index.json") && !slices.Contains(names, pipeline.ExportFile)
}

// RepositoryOf returns OWNER/REPOSITORY for a name that satisfies OnHub.
func RepositoryOf(name string) string {
	a, _ := parseHubAddress(name)
	return a.repository
}
