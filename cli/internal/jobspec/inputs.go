package jobspec

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
)

// maxPiped limits an input from a pipe, which is held in memory.
const maxPiped = 1 << 30

// IsFileName reports whether a job can read an input or a secret under a name.
func IsFileName(name string) bool {
	return name != "." && fs.ValidPath(name) && !strings.ContainsAny(name, "/\\\x00")
}

func setInput(d *Options, s Setting) error {
	name, path, err := Pair(s.Text)
	switch {
	case err != nil:
		return fmt.Errorf("%q: expected NAME=PATH", s.Text)
	case path == "":
		return fmt.Errorf("%q: the path is empty", s.Text)
	case !IsFileName(name):
		return fmt.Errorf("%q: the name must be a single path element", name)
	}
	for _, x := range d.Inputs {
		if x.Name == name {
			return fmt.Errorf("%q is given twice", name)
		}
	}
	in := client.Input{Name: name}
	if path == term.StdinName || path == "/dev/stdin" && !isRegular(path) {
		d.Inputs = append(d.Inputs, in) // The Pipe method reads this input's contents from stdin later.
		return d.TakeStdin()
	}
	if fitting.NamesOutput(s.dir, path) {
		j := d.job()
		j.AddOutput(name, path)
		d.update(j)
		return nil
	}
	path = fitting.ResolvePath(s.dir, path)
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return term.PlainError(err)
	case info.IsDir():
		in.Dir = inputDir{os.DirFS(path), path}
	case info.Mode().IsRegular():
		in.Open = func() (io.ReadCloser, error) { return os.Open(path) }
	default:
		data, err := readPipe(path)
		if err != nil {
			return fmt.Errorf("%s: %v: write it to a file first", path, term.PlainError(err))
		}
		in.Open = inMemory(data)
	}
	d.Inputs = append(d.Inputs, in)
	return nil
}

// An inputDir is a directory on disk that opens its files without blocking. That means nothing for a regular file, but
// saves the four system calls with which package os would set and clear that mode.
type inputDir struct {
	dir  fs.FS
	path string
}

func (d inputDir) Open(name string) (fs.File, error) {
	local, err := filepath.Localize(name)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	f, err := os.OpenFile(filepath.Join(d.path, local), os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (d inputDir) Stat(name string) (fs.FileInfo, error) { return fs.Stat(d.dir, name) }

func isRegular(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

func readPipe(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return term.ReadAll(f, maxPiped)
}

// A memoryFile can seek, which the checks of a model's inputs need.
type memoryFile struct{ *bytes.Reader }

func (memoryFile) Close() error { return nil }

// inMemory returns the Open function of an input with the given content.
func inMemory(data []byte) func() (io.ReadCloser, error) {
	return func() (io.ReadCloser, error) { return memoryFile{bytes.NewReader(data)}, nil }
}

func setSend(d *Options, s Setting) error {
	d.send = append(d.send, s.Text)
	return nil
}

func setSkip(d *Options, s Setting) error {
	d.skip = append(d.skip, s.Text)
	return nil
}

func setLinks(d *Options, s Setting) error {
	links, ok := map[string]client.Links{"follow": client.FollowLinks, "skip": client.SkipLinks}[s.Text]
	if !ok {
		return fmt.Errorf("%q: expected follow or skip", s.Text)
	}
	d.links = links
	return nil
}

// ListDirectories sets the listing of each input directory, and names what it leaves out. It refuses a directory that
// cannot be uploaded whole.
func ListDirectories(t term.Terminal, inputs []client.Input) error {
	for i, in := range inputs {
		if in.Dir == nil {
			continue
		}
		listing, err := in.List()
		if err != nil {
			return term.Usage("", "input %s: %v", in.Name, err)
		}
		inputs[i].Listing = &listing
		if names := slices.Concat(listing.Keys, listing.Hidden); len(names) > 0 {
			t.State("input", fmt.Sprintf("%s: left out what is no data: %s", in.Name, someOf(names)))
		}
		if names := listing.Superseded; len(names) > 0 {
			t.State("input", fmt.Sprintf("%s: left out the results that this job replaces: %s", in.Name, someOf(names)))
		}
	}
	return nil
}

// someOf lists the first few of some names, and counts the rest.
func someOf(names []string) string {
	const maxNamed = 8
	list := strings.Join(names[:min(len(names), maxNamed)], ", ")
	if len(names) > maxNamed {
		list += fmt.Sprintf(" and %d more", len(names)-maxNamed)
	}
	return list
}

// TakeStdin reserves stdin for one use, and fails if it is already reserved.
func (d *Options) TakeStdin() error {
	if d.stdin {
		return errors.New("stdin can be read only once")
	}
	d.stdin = true
	return nil
}

// Pipe reads the contents of the input whose path is "-" from the given reader, if there is one. It then applies
// --encoding.
func (d *Options) Pipe(in io.Reader) error {
	for i, x := range d.Inputs {
		if x.Dir != nil || x.Open != nil || x.Stored != nil {
			continue
		}
		b, err := term.ReadAll(in, maxPiped)
		if err != nil {
			return term.Usage("", "submit: input %s: stdin: %v: write it to a file first", x.Name, err)
		}
		d.Inputs[i].Open = inMemory(b)
	}
	return d.applyEncodings()
}

// Rooted makes relative paths in the settings resolve against the working directory.
func Rooted(s []Setting) ([]Setting, error) {
	dir, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	for i := range s {
		s[i].dir = dir
	}
	return s, nil
}
