package jobspec

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
)

// maxPiped limits an input from stdin, which is held in memory.
const maxPiped = 1 << 30

func setInput(d *Options, s Setting) error {
	name, path, err := Pair(s.Text)
	switch {
	case err != nil:
		return fmt.Errorf("%q: expected NAME=PATH", s.Text)
	case path == "":
		return fmt.Errorf("%q: the path is empty", s.Text)
	case name == "." || name == ".." || strings.ContainsAny(name, "/\\"):
		return fmt.Errorf("%q: the name must be a single path element", name)
	}
	for _, x := range d.Inputs {
		if x.Name == name {
			return fmt.Errorf("%q is given twice", name)
		}
	}
	in := client.Input{Name: name}
	if path == term.StdinName {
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
		in.Dir = os.DirFS(path)
	case info.Mode().IsRegular():
		in.Open = func() (io.ReadCloser, error) { return os.Open(path) }
	default:
		return fmt.Errorf("%s: not a regular file or directory", path)
	}
	d.Inputs = append(d.Inputs, in)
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

// CheckDirectories refuses an input directory that cannot be uploaded, and names what the others leave out.
func CheckDirectories(t term.Terminal, inputs []client.Input) error {
	for _, in := range inputs {
		if in.Dir == nil {
			continue
		}
		listing, err := in.List()
		if err != nil {
			return term.Usage("", "input %s: %v", in.Name, err)
		}
		if len(listing.Hidden) > 0 {
			t.State("input", fmt.Sprintf("%s: left out the hidden %s · to upload such files, add --hidden",
				in.Name, someOf(listing.Hidden)))
		}
		if len(listing.Keys) > 0 {
			t.State("input", fmt.Sprintf("%s: left out %s, because keys are never uploaded", in.Name, someOf(listing.Keys)))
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
		d.Inputs[i].Open = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b)), nil }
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
