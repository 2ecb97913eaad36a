package jobspec

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"idlemesh/cli/term"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
)

// maxPiped bounds what is read from stdin, since it is kept in memory.
const maxPiped = 1 << 30

func setInput(d *Options, s Setting) error {
	name, path, err := Pair(s.Text)
	switch {
	case err != nil:
		return fmt.Errorf("%q: want NAME=PATH", s.Text)
	case path == "":
		return fmt.Errorf("%q: want a path", s.Text)
	case name == "." || name == ".." || strings.ContainsAny(name, "/\\"):
		return fmt.Errorf("%q: a name is one part of a path", name)
	}
	for _, x := range d.Inputs {
		if x.Name == name {
			return fmt.Errorf("%q is given twice", name)
		}
	}
	in := client.Input{Name: name}
	if path == term.StdinName {
		d.Inputs = append(d.Inputs, in) // filled by pipe
		return d.TakeStdin()
	}
	path = from(s.dir, path)
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return term.PlainError(err)
	case info.IsDir():
		in.Dir = os.DirFS(path)
	case info.Mode().IsRegular():
		in.Open = func() (io.ReadCloser, error) { return os.Open(path) }
	default:
		return fmt.Errorf("%s: neither a file nor a folder", path)
	}
	d.Inputs = append(d.Inputs, in)
	return nil
}

// Links says which links in folders do not go with a job. Who made the folder, such as the
// author of a repository, could have them lead to any file of the tenant's.
func Links(t term.Terminal, inputs []client.Input) {
	for _, in := range inputs {
		if in.Dir == nil {
			continue
		}
		var found []string
		_ = fs.WalkDir(in.Dir, ".", func(p string, d fs.DirEntry, err error) error {
			if err == nil && d.Type()&fs.ModeSymlink != 0 {
				found = append(found, p)
			}
			return nil // what cannot be read is an error once it is sent
		})
		if n := len(found); n > 0 {
			t.State("input", fmt.Sprintf("%s: %d %s left out, first %s: give what is needed of them by an --input of its own, or a copy by cp -rL",
				in.Name, n, humanize.Plural(n, "link"), found[0]))
		}
	}
}

func (d *Options) TakeStdin() error {
	if d.stdin {
		return errors.New("stdin can be read once only")
	}
	d.stdin = true
	return nil
}

// Pipe gives the input that is to come from stdin what stdin has.
func (d *Options) Pipe(in io.Reader) error {
	for i, x := range d.Inputs {
		if x.Dir != nil || x.Open != nil {
			continue
		}
		b, err := term.ReadAll(in, maxPiped)
		if err != nil {
			return term.Usage("", "submit: input %s: stdin: %v: write it to a file first", x.Name, err)
		}
		d.Inputs[i].Open = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b)), nil }
	}
	return nil
}

// from makes path absolute; relative ones start from dir.
func from(dir, path string) string {
	if filepath.IsAbs(path) {
		return filepath.Clean(path)
	}
	return filepath.Join(dir, path)
}

// Rooted makes the settings' relative paths start from the working folder.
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
