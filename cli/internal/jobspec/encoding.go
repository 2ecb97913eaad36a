package jobspec

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"golang.org/x/text/encoding"

	"idlemesh/cli/internal/term"
	"idlemesh/gpu/textfile"
	"idlemesh/mesh/client"
)

func setEncoding(d *Options, s Setting) error {
	input, name, err := Pair(s.Text)
	if err != nil {
		return fmt.Errorf("%q: expected INPUT=ENCODING, such as data=windows-1252", s.Text)
	}
	e, err := term.ParseEncoding(name)
	Put(&d.encodings, input, e)
	return err
}

// applyEncodings makes the inputs that --encoding names read as UTF-8. Pipe must have read stdin.
func (d *Options) applyEncodings() error {
	for name, e := range d.encodings {
		i := slices.IndexFunc(d.Inputs, func(in client.Input) bool { return in.Name == name })
		if i < 0 || d.Inputs[i].Open == nil && d.Inputs[i].Dir == nil {
			return term.Usage("", "submit: --encoding: the job has no input %q on this machine", name)
		}
		in := &d.Inputs[i]
		if in.Dir != nil {
			in.Dir = convertedDir{in.Dir, e}
			continue
		}
		f, err := in.Open()
		if err != nil {
			return term.PlainError(err)
		}
		text, err := convert(f, e)
		if err != nil {
			return term.Usage("", "submit: --encoding: input %s: %v", name, err)
		}
		in.Open = inMemory(text)
	}
	return nil
}

// convert returns a file's text in UTF-8, and closes the file.
func convert(f io.ReadCloser, e encoding.Encoding) ([]byte, error) {
	defer f.Close()
	data, err := term.ReadAll(f, maxPiped)
	if err != nil {
		return nil, err
	}
	return textfile.Convert(data, e)
}

// A convertedDir has a directory's texts in UTF-8, and its other files as they are.
type convertedDir struct {
	dir      fs.FS
	encoding encoding.Encoding
}

func (d convertedDir) Open(name string) (fs.File, error) {
	info, err := fs.Stat(d.dir, name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return d.dir.Open(name)
	}
	f, err := d.dir.Open(name)
	if err != nil {
		return nil, err
	}
	text, err := convert(f, d.encoding)
	if err != nil {
		return nil, fmt.Errorf("--encoding: %s: %w", name, err)
	}
	return convertedFile{bytes.NewReader(text), info}, nil
}

func (d convertedDir) Stat(name string) (fs.FileInfo, error) {
	if info, err := fs.Stat(d.dir, name); err != nil || !info.Mode().IsRegular() {
		return info, err
	}
	f, err := d.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return f.Stat()
}

type convertedFile struct {
	*bytes.Reader
	original fs.FileInfo
}

func (f convertedFile) Stat() (fs.FileInfo, error) { return resized{f.original, f.Size()}, nil }
func (convertedFile) Close() error                 { return nil }

type resized struct {
	fs.FileInfo
	size int64
}

func (r resized) Size() int64 { return r.size }
