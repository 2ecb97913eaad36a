package client

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

// toolNames are the files and directories in which tools keep their own state.
var toolNames = []string{
	".git", ".hg", ".svn", ".jj", ".dvc", "__pycache__", "node_modules", ".ipynb_checkpoints", ".mypy_cache",
	".pytest_cache", ".ruff_cache", ".tox", ".nox", ".idea", ".vscode", ".DS_Store", ".outputs.json",
}

// venvMarker shows that a directory has a virtual environment of Python.
const venvMarker = "pyvenv.cfg"

// venvParts are the names that venv, virtualenv, uv and most packages create at the top of a virtual environment.
var venvParts = []string{
	venvMarker, "bin", "etc", "include", "lib", "lib64", "man", "share", "Include", "Lib", "Scripts", "CACHEDIR.TAG",
	".gitignore", ".lock",
}

// venvName matches the names that people give to a directory which is only for a virtual environment.
var venvName = regexp.MustCompile(`(?i)venv|env[-_.\d]*$`)

// isEnvironment reports whether a directory is an environment of Python or of conda, and nothing else. One in which
// someone has run "python -m venv ." has other files too.
func isEnvironment(fsys fs.FS, dir string) bool {
	if !exists(fsys, path.Join(dir, venvMarker)) {
		return exists(fsys, path.Join(dir, "conda-meta/history"))
	}
	isOther := func(e fs.DirEntry) bool {
		return !slices.Contains(venvParts, e.Name()) && !slices.Contains(toolNames, e.Name())
	}
	entries, _ := fs.ReadDir(fsys, dir) // An environment need not be readable.
	return venvName.MatchString(path.Base(dir)) || !slices.ContainsFunc(entries, isOther)
}

// isNoData reports whether a member of a directory is known to belong to a tool.
func isNoData(fsys fs.FS, name string, kind fs.FileMode) bool {
	base := path.Base(name)
	isAppleDouble := strings.HasPrefix(base, "._") && !strings.HasSuffix(base, ".crc")
	if isAppleDouble || slices.Contains(toolNames, base) {
		return true
	}
	// huggingface_hub keeps its locks and ETags in .cache/huggingface when it downloads into a directory.
	isDownloadState := strings.HasSuffix("/"+name, "/.cache/huggingface") && exists(fsys, name+"/download")
	return !kind.IsRegular() && (isDownloadState || isEnvironment(fsys, name))
}

func exists(fsys fs.FS, name string) bool {
	_, err := fs.Stat(fsys, name)
	return err == nil
}

// gitNames are the files that only describe a directory to git. Published data sets have them too.
var gitNames = []string{".gitattributes", ".gitignore", ".gitkeep", ".keep"}

// formatNames are the dot files of Zarr and Hudi. Hadoop's checksums end with .crc.
var formatNames = []string{".zarray", ".zattrs", ".zgroup", ".zmetadata", ".hoodie", ".hoodie_partition_metadata"}

// isUnknownDotFile reports whether a name starts with a dot, and belongs to no known format of data.
func isUnknownDotFile(base string) bool {
	return base[0] == '.' && !slices.Contains(formatNames, base) && !slices.Contains(gitNames, base) &&
		!strings.HasSuffix(base, ".crc")
}

// hubSnapshot matches a path in a snapshot of huggingface_hub's cache. Its groups are the cache and the repository.
var hubSnapshot = regexp.MustCompile(`^(.*/)(\w+--[^/]+/)snapshots/[0-9a-f]{40}/`)

// isInStore reports whether the target of a link is where huggingface_hub, git-annex or DVC keeps that link's content.
func isInStore(link, target string) bool {
	if in := hubSnapshot.FindStringSubmatch(link); in != nil {
		// A repository's blob may itself be a link to a store that all repositories share.
		return strings.HasPrefix(target, in[1]+in[2]+"blobs/") || strings.HasPrefix(target, in[1]+"blobs/")
	}
	return slices.ContainsFunc([]string{"/.git/annex/objects/", "/.dvc/cache/"}, func(store string) bool {
		checkout, _, found := strings.Cut(target, store)
		return found && strings.HasPrefix(link, checkout+"/")
	})
}
