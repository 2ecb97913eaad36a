package client

import (
	"errors"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"
)

// A checkout is what git says about the paths below a directory, which are absolute. The zero value knows no path.
//
// It compares paths in Unicode's form NFC, because git on macOS composes the accents that the disk keeps apart.
type checkout struct {
	tracked []string        // files, sorted
	ignored map[string]bool // files, and directories without a tracked file
}

func (c checkout) ignores(name string) bool {
	return len(c.ignored) > 0 && c.ignored[norm.NFC.String(name)]
}

// tracks reports whether git tracks a file, or any file below a directory.
func (c checkout) tracks(name string) bool {
	if len(c.tracked) == 0 || c.ignores(name) { // On Linux, two files may differ only in the form of their names.
		return false
	}
	name = norm.NFC.String(name)
	if _, found := slices.BinarySearch(c.tracked, name); found {
		return true
	}
	i, _ := slices.BinarySearch(c.tracked, name+"/")
	return i < len(c.tracked) && strings.HasPrefix(c.tracked[i], name+"/")
}

// askGit returns what git tracks and ignores below a directory. If the directory has no tracked content, and is not the
// top of its work tree, nothing counts as ignored: the user has named data that is kept out of git.
func askGit(dir string) (c checkout, err error) {
	top := dir
	for !isWorkTree(top) {
		if top == path.Dir(top) {
			return c, nil
		}
		top = path.Dir(top)
	}
	if c.tracked, err = listFiles(dir, "--cached"); err != nil {
		return c, err
	}
	slices.Sort(c.tracked)
	itself := norm.NFC.String(dir) + "/."
	isContent := func(name string) bool { return name != itself && !slices.Contains(gitNames, path.Base(name)) }
	if top != dir && !slices.ContainsFunc(c.tracked, isContent) {
		return c, nil
	}
	ignored, err := listFiles(dir, "--others", "--ignored", "--exclude-standard", "--directory")
	c.ignored = make(map[string]bool, len(ignored))
	for _, name := range ignored {
		c.ignored[name] = true
	}
	return c, err
}

// isWorkTree reports whether a directory has a repository in .git, or a file there that points to one.
func isWorkTree(dir string) bool {
	info, err := os.Stat(path.Join(dir, ".git"))
	return err == nil && (!info.IsDir() || exists(os.DirFS(dir), ".git/HEAD"))
}

// listFiles runs git ls-files in a directory.
func listFiles(dir string, options ...string) (names []string, _ error) {
	// The configuration of an unpacked repository could name any program as its monitor.
	git := exec.Command("git", append([]string{"-c", "core.fsmonitor=", "ls-files", "-z"}, options...)...)
	git.Dir = dir
	// A hook of git gets these variables for its own repository, which need not be the input's.
	git.Env = slices.DeleteFunc(git.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return name == "GIT_DIR" || name == "GIT_WORK_TREE" || name == "GIT_INDEX_FILE"
	})
	out, err := git.Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		firstLine, _, _ := strings.Cut(string(failed.Stderr), "\n")
		return nil, errors.New(firstLine)
	}
	prefix := strings.TrimSuffix(dir, "/") + "/"
	for name := range strings.FieldsFuncSeq(string(out), func(r rune) bool { return r == 0 }) {
		names = append(names, norm.NFC.String(prefix+strings.TrimSuffix(name, "/")))
	}
	return names, err
}
