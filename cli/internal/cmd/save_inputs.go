package cmd

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/ledger/record"
)

// readResults holds the files in output directories that a job has read, by their paths without links. The home keeps
// it, because the job's body has no paths, and another command than `submit` may save the job.
type readResults map[string]fileVersion

// A fileVersion tells a file from one that has replaced it.
type fileVersion struct {
	Size     int64 `json:"size"`
	Modified int64 `json:"modified"`
}

func versionOf(info fs.FileInfo) fileVersion {
	return fileVersion{info.Size(), info.ModTime().UnixNano()}
}

// findReadResults returns the files of those sources that are at or below an output directory. A source is the path of
// a file, or that of a directory with the members that are sent.
func findReadResults(sources map[string][]string) readResults {
	read := readResults{}
	for source, members := range sources {
		if source = realPath(source); source == "" || !isInOutputDir(source) {
			continue
		}
		for _, member := range append(members, ".") {
			file := realPath(filepath.Join(source, member))
			if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() {
				read[file] = versionOf(info)
			}
		}
	}
	return read
}

// realPath returns an absolute path without links, or "" if there is no such file.
func realPath(path string) string {
	path, err := filepath.Abs(path)
	if err != nil {
		return ""
	}
	path, _ = filepath.EvalSymlinks(path)
	return path
}

func isInOutputDir(path string) bool {
	if _, err := os.Lstat(filepath.Join(path, indexName)); err == nil {
		return true
	}
	parent := filepath.Dir(path)
	return parent != path && isInOutputDir(parent)
}

// has reports whether the job has read a file in its present version.
func (r readResults) has(path string) bool {
	if len(r) == 0 {
		return false
	}
	version, wasRead := r[realPath(path)]
	info, err := os.Stat(path)
	return wasRead && err == nil && versionOf(info) == version
}

func readResultsPath(c *cli.Context, job record.Ref) (string, error) {
	home, err := localnode.Home(c)
	return filepath.Join(home, "read-results", job.String()), err
}

// store writes r to the home, unless it is empty.
func (r readResults) store(c *cli.Context, job record.Ref) error {
	if len(r) == 0 {
		return nil
	}
	path, err := readResultsPath(c, job)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o600)
}

// loadReadResults returns what `submit` has stored for a job. For most jobs that is nothing.
func loadReadResults(c *cli.Context, job record.Ref) (r readResults) {
	if path, err := readResultsPath(c, job); err == nil {
		text, _ := os.ReadFile(path)
		_ = json.Unmarshal(text, &r) // Without the record, all earlier results move aside, and a notice says so.
	}
	return r
}
