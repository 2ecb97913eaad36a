package client

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"idlemesh/mesh/identity"
)

// maxFiles bounds the files of an input directory.
const maxFiles = 100_000

// Links says what an input directory does with a symbolic link whose target is not among its own files. Such a link in
// a cloned repository could name any of the tenant's private files.
type Links uint8

// These are the values of Links.
const (
	RefuseLinks Links = iota
	FollowLinks
	SkipLinks
)

// A Listing describes what an upload of an input directory contains.
type Listing struct {
	// Files are the regular files and the followed links, in the order of a walk.
	Files []File
	// Hidden and Keys are the paths that are left out. The latter are private keys, and the homes that hold one.
	Hidden, Keys []string
}

// A File is a member of an input directory, with its metadata at the time of listing.
type File struct {
	Path string
	Info fs.FileInfo
}

var errKey = errors.New("it is a private key, which is never uploaded as data; a job gets its own keys with --secret")

// List returns the contents of an input directory. It fails for a member that it can neither include nor name.
func (in Input) List() (Listing, error) {
	if isHome(in.Dir, ".") {
		return Listing{}, errors.New("it is a home, whose keys are never uploaded; name a file or a directory in it")
	}
	top, err := fs.Stat(in.Dir, ".")
	if err != nil {
		return Listing{}, err
	}
	l := lister{in: in}
	err = l.addDirectory(".", []fs.FileInfo{top})
	return l.Listing, err
}

type lister struct {
	Listing
	in          Input
	directories int
}

// addDirectory lists a directory, which is the last of the ancestors.
func (l *lister) addDirectory(dir string, ancestors []fs.FileInfo) error {
	l.directories++
	if l.directories > maxFiles { // Links can reach one directory by exponentially many paths.
		return fmt.Errorf("more than %d directories", maxFiles)
	}
	entries, err := fs.ReadDir(l.in.Dir, dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := l.add(path.Join(dir, e.Name()), e, ancestors); err != nil {
			return err
		}
	}
	return nil
}

func (l *lister) add(name string, e fs.DirEntry, ancestors []fs.FileInfo) error {
	isForeignLink := e.Type() == fs.ModeSymlink && !l.staysInside(name)
	switch {
	case isHidden(e.Name()) && !l.in.Hidden:
		l.Hidden = append(l.Hidden, name)
		return nil
	case !utf8.ValidString(name):
		return fmt.Errorf("%q: the name is not UTF-8: rename the file", name)
	case isForeignLink && l.in.Links == SkipLinks:
		return nil
	case isForeignLink && l.in.Links == RefuseLinks:
		return fmt.Errorf("%s is a link to a file that is not in the input; "+
			"pass --links follow to upload such files, or --links skip to leave them out", name)
	}
	info, err := fs.Stat(l.in.Dir, name)
	switch {
	case err != nil:
		return err
	case info.IsDir() && isHome(l.in.Dir, name), isKeyFile(l.in.Dir, name, info):
		l.Keys = append(l.Keys, name)
	case info.IsDir() && slices.ContainsFunc(ancestors, func(a fs.FileInfo) bool { return os.SameFile(a, info) }):
		return fmt.Errorf("%s is a link to a directory that contains it; remove the link", name)
	case info.IsDir():
		return l.addDirectory(name, append(ancestors, info))
	case !info.Mode().IsRegular():
		return fmt.Errorf("%s is not a regular file; write its data to one, or move it away", name)
	case len(l.Files) == maxFiles:
		return fmt.Errorf("more than %d files", maxFiles)
	default:
		l.Files = append(l.Files, File{name, info})
	}
	return nil
}

func isHidden(name string) bool { return strings.HasPrefix(name, ".") }

// staysInside reports whether a link ends at something that the input contains without it.
func (l *lister) staysInside(link string) bool {
	top, err := l.in.Dir.Open(".")
	if err != nil {
		return false
	}
	defer top.Close()
	onDisk, ok := top.(*os.File)
	if !ok {
		return false
	}
	dir, errDir := realPath(onDisk.Name())
	target, errTarget := realPath(filepath.Join(dir, link))
	relative, errRelative := filepath.Rel(dir, target)
	if errors.Join(errDir, errTarget, errRelative) != nil || !filepath.IsLocal(relative) {
		return false
	}
	for p := filepath.ToSlash(relative); p != "."; p = path.Dir(p) {
		if isHidden(path.Base(p)) && !l.in.Hidden || isHome(l.in.Dir, p) {
			return false
		}
	}
	return true
}

func realPath(name string) (string, error) {
	name, err := filepath.Abs(name)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(name)
}

// isHome reports whether a directory holds an account's key under the name that a home gives it.
func isHome(fsys fs.FS, dir string) bool {
	name := path.Join(dir, "key")
	info, err := fs.Stat(fsys, name)
	return err == nil && isKeyFile(fsys, name, info)
}

func isKeyFile(fsys fs.FS, name string, info fs.FileInfo) bool {
	return info.Mode().IsRegular() && identity.MayBeKeyFile(info.Size()) &&
		isKey(func() (io.ReadCloser, error) { return fsys.Open(name) })
}

// isKey reports whether a file is a private key. A file that cannot be read fails later, when it is uploaded.
func isKey(open func() (io.ReadCloser, error)) bool {
	r, err := open()
	if err != nil {
		return false
	}
	defer r.Close()
	return identity.IsKeyFile(r)
}
