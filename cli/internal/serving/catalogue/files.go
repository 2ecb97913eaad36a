package catalogue

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/ledger/record"
)

// localFiles returns the entry's files on this machine, including its adapter and draft model.
func (e *Entry) localFiles() []*File {
	var all []*File
	for i := range e.Files {
		all = append(all, &e.Files[i])
	}
	all = append(all, e.Adapter, e.Engine.Draft)
	return slices.DeleteFunc(all, func(f *File) bool { return f == nil || f.Path == "" })
}

// Path returns the file or directory from which the model could be added again, or "" if only the mesh stores it.
func (e *Entry) Path() string {
	if e.Origin != nil || len(e.Files) == 0 {
		return ""
	}
	first := e.Files[0]
	if e.Pipeline == nil {
		return first.Path
	}
	return filepath.Join(strings.TrimSuffix(first.Path, filepath.FromSlash(first.Name)), e.Pipeline.Graph)
}

// root returns the absolute path of the outermost home, which has a further one in meshes/N for each further mesh.
func (c Catalogue) root() string {
	home, _ := filepath.Abs(c.Home) // Without a working directory, no entry could have been read.
	_, notNumbered := strconv.Atoi(filepath.Base(home))
	if parent := filepath.Dir(home); filepath.Base(parent) == "meshes" && notNumbered == nil {
		return filepath.Dir(parent)
	}
	return home
}

// relocate finds the files that have moved or been copied with the home, by the longest ending of their stored paths
// that exists in it. Entry.Inputs still checks that they are unchanged.
func (c Catalogue) relocate(e *Entry) {
	for _, f := range e.localFiles() {
		rest := filepath.ToSlash(f.Path)
		if _, err := os.Stat(f.Path); err == nil && !strings.Contains(rest, "/models/downloads/") {
			continue
		}
		for strings.Contains(rest, "/") {
			_, rest, _ = strings.Cut(rest, "/")
			path := filepath.Join(c.root(), rest)
			if info, err := os.Stat(path); err == nil && info.Size() == f.Size && len(rest) >= len(f.Name) {
				f.Path = path
				break
			}
		}
	}
}

// A Leftover is a file of a model that has been removed from the catalogue.
type Leftover struct {
	Path string `json:"path"`
	Size int64  `json:"size"`
	// Made is set if meshctl has downloaded or converted the file.
	Made bool `json:"made_by_meshctl"`
	// UsedBy names another model that uses the file, or whose entry cannot be read.
	UsedBy  string `json:"used_by,omitempty"`
	Deleted bool   `json:"deleted"`
}

// Leftovers lists the files of a removed entry, including the downloads from which they were converted.
func (c Catalogue) Leftovers(removed Entry) (all []Leftover) {
	downloads, _ := filepath.Abs(c.Downloads())
	downloads, noDownloads := filepath.EvalSymlinks(downloads)
	users, damaged := c.users()
	for _, path := range c.pathsOf(removed) {
		target, errLink := filepath.EvalSymlinks(path)
		if info, err := os.Stat(path); err == nil && errLink == nil {
			left := Leftover{Path: path, Size: info.Size(), UsedBy: cmp.Or(users[target], damaged)}
			inside, _ := filepath.Rel(downloads, target)
			top, _, _ := strings.Cut(filepath.ToSlash(inside), "/")
			if noDownloads == nil && contentDirectory.MatchString(top) {
				left.Path, left.Made = target, true
			}
			all = append(all, left)
		}
	}
	return all
}

// DeleteUnused deletes the file and the directories that become empty, if meshctl has made it and no model uses it.
func (l *Leftover) DeleteUnused() error {
	if !l.Made || l.UsedBy != "" {
		return nil
	}
	if err := os.Remove(l.Path); err != nil {
		return err
	}
	l.Deleted = true
	for dir := filepath.Dir(l.Path); os.Remove(dir) == nil && !contentDirectory.MatchString(filepath.Base(dir)); {
		dir = filepath.Dir(dir)
	}
	return nil
}

// users maps the real path of each file in use to a model, in any of the home's meshes. It also names one unreadable
// entry, which might use any file.
func (c Catalogue) users() (users map[string]string, damaged string) {
	users, home := map[string]string{}, os.DirFS(c.root())
	for _, dir := range []string{"models", "meshes/*/models"} {
		names, _ := fs.Glob(home, dir+"/*"+entryFile) // The pattern is valid.
		for _, name := range names {
			raw, _ := fs.ReadFile(home, name)
			signed, err := record.Open[Entry](raw)
			if err != nil {
				damaged = "the unreadable " + name
				continue
			}
			c.relocate(&signed.Value)
			for _, path := range c.pathsOf(signed.Value) {
				if target, err := filepath.EvalSymlinks(path); err == nil {
					users[target] = signed.Value.Name
				}
			}
		}
	}
	return users, damaged
}

// contentDirectory matches the directories directly under Downloads, which are named after a hash or a commit.
var contentDirectory = regexp.MustCompile(`^[0-9a-f]{16}$`)

// pathsOf returns the paths of an entry's files and of their downloaded sources. An entry does not record those, but
// Convert names its result after its source and the mix.
func (c Catalogue) pathsOf(e Entry) (paths []string) {
	downloads, _ := filepath.Abs(c.Downloads())
	sources := map[string]bool{}
	for _, f := range e.localFiles() {
		paths = append(paths, f.Path)
		stem, isGGUF := strings.CutSuffix(filepath.Base(f.Path), ".gguf")
		if !isGGUF || filepath.Dir(filepath.Dir(f.Path)) != downloads {
			continue
		}
		sources[stem] = true
		if i := strings.LastIndex(stem, "-"); i > 0 {
			if _, err := gguf.ParseMix(stem[i+1:]); err == nil {
				sources[stem[:i]], sources[stem[:i]+".gguf"] = true, true
			}
		}
	}
	// A directory that cannot be read is left out, and therefore kept.
	_ = fs.WalkDir(os.DirFS(downloads), ".", func(name string, d fs.DirEntry, err error) error {
		if parts := strings.Split(name, "/"); err == nil && d.Type().IsRegular() && len(parts) > 1 &&
			contentDirectory.MatchString(parts[0]) && sources[partCount.ReplaceAllString(parts[1], ".gguf")] {
			paths = append(paths, filepath.Join(downloads, name))
		}
		return nil
	})
	slices.Sort(paths)
	return slices.Compact(paths)
}
