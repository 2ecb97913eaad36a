package jobspec

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"idlemesh/cli/internal/usercache"
	"idlemesh/mesh/atomicfile"
)

// maxArtifacts is the number of files that the user's cache of builds keeps.
const maxArtifacts = 8

// An artifact is a file that one build leaves for the next. Losing it costs only time, so errors are ignored.
// The cached file starts with a checksum, because neither make nor go would replace a damaged artifact.
type artifact struct{ cached, path string }

// restoreArtifact copies the artifact with a key to a path, if the user's cache has it.
func restoreArtifact(path string, key ...any) artifact {
	dir := usercache.Dir("builds")
	if dir == "" {
		return artifact{}
	}
	a := artifact{filepath.Join(dir, fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q", key)))), path}
	cached, _ := os.ReadFile(a.cached)
	data := cached[min(len(cached), sha256.Size):]
	if sum := sha256.Sum256(data); bytes.HasPrefix(cached, sum[:]) && os.MkdirAll(filepath.Dir(path), 0o700) == nil {
		if os.WriteFile(path, data, 0o600) != nil {
			os.Remove(path)
		}
	}
	return a
}

// save keeps what a successful build has left, and evicts the oldest artifacts.
func (a artifact) save() {
	data, err := os.ReadFile(a.path)
	sum := sha256.Sum256(data)
	if err != nil || atomicfile.WriteFile(a.cached, slices.Concat(sum[:], data)) != nil {
		return
	}
	entries, _ := os.ReadDir(filepath.Dir(a.cached))
	var files []fs.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, old := range files[min(len(files), maxArtifacts):] {
		os.Remove(filepath.Join(filepath.Dir(a.cached), old.Name()))
	}
}
