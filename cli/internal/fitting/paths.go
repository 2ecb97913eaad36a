package fitting

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// ResolvePath returns a path that is absolute, or else relative to dir. A first element ~ is the user's home, unless
// dir has a directory of that name. No shell expands it in a job file, and only some do in NAME=~/x.
func ResolvePath(dir, path string) string {
	if filepath.IsAbs(path) {
		return filepath.Clean(path)
	}
	first, rest, _ := strings.Cut(filepath.ToSlash(path), "/")
	if home, err := os.UserHomeDir(); err == nil && first == "~" && !IsDir(filepath.Join(dir, first)) {
		return filepath.Join(home, rest)
	}
	return filepath.Join(dir, path)
}

// IsDir reports whether a path leads to a directory.
func IsDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// HasAny reports whether a directory has an entry that matches one of the patterns, which must be valid.
func HasAny(dir string, patterns ...string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := fs.Glob(os.DirFS(dir), pattern)
		return len(matches) > 0
	})
}

// outputPattern matches a path that names an output of an earlier job, such as j-5wq2k7rn/weights.bin.
var outputPattern = regexp.MustCompile(`^j-[a-z2-7]{8,52}(/|$)`)

// NamesOutput reports whether a path names an output of an earlier job. A local file or directory that is named after
// the job takes precedence.
func NamesOutput(dir, path string) bool {
	job := outputPattern.FindString(path)
	if job == "" {
		return false
	}
	_, err := os.Lstat(ResolvePath(dir, job))
	return err != nil
}
