package catalogue

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/huggingface"
	"idlemesh/gpu/model/llm"
)

// Convert returns the path of a GGUF file with the given mix, for a GGUF file or a directory with a Hugging Face
// model. That is the source itself if it needs no conversion. Otherwise the file is written under Downloads, in a
// directory named after its hash, so that it never replaces the file of a model that is being served.
func (c Catalogue) Convert(ctx context.Context, source string, mix gguf.Mix, progress Progress) (string, error) {
	source, err := filepath.Abs(source)
	if err != nil {
		return "", err
	}
	info, err := os.Stat(source)
	if err != nil {
		return source, err
	}
	var files openFiles
	defer files.close()
	read := files.readGGUF
	if info.IsDir() {
		read = files.readDirectory
	}
	model, err := read(source)
	if !info.IsDir() && mix == "" && (err != nil || !model.NeedsConversion()) {
		return source, nil // Describe reports what is wrong with the file.
	}
	if err == nil {
		err = llm.Complete(model)
	}
	if err != nil || mix != "" && model.Has(mix) {
		return source, err
	}
	name := strings.TrimSuffix(partCount.ReplaceAllString(filepath.Base(source), "")+"-"+string(mix), "-") + ".gguf"
	return c.store(name, func(w io.Writer) error {
		return model.Convert(w, mix, func(done, total int64) error {
			progress("convert", done, total)
			return context.Cause(ctx)
		})
	})
}

// store writes a file to the download directory, and leaves nothing behind if that fails.
func (c Catalogue) store(name string, write func(io.Writer) error) (path string, err error) {
	if err := os.MkdirAll(c.Downloads(), 0o700); err != nil {
		return "", err
	}
	f, err := os.CreateTemp(c.Downloads(), name+".*.part")
	if err != nil {
		return "", err
	}
	defer os.Remove(f.Name())
	h := sha256.New()
	w := bufio.NewWriterSize(io.MultiWriter(f, h), 1<<20)
	if err = write(w); err == nil {
		err = errors.Join(w.Flush(), f.Sync())
	}
	path = filepath.Join(c.Downloads(), fmt.Sprintf("%x", h.Sum(nil)[:8]), name)
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o700)
	}
	if err != nil {
		return "", err
	}
	return path, os.Rename(f.Name(), path)
}

// openFiles holds the files of a model, which stay open while it is converted.
type openFiles []*os.File

func (o *openFiles) open(path string) (*io.SectionReader, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s: %w: it is not a regular file", path, gguf.ErrFormat)
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	*o = append(*o, f)
	return io.NewSectionReader(f, 0, info.Size()), nil
}

func (o *openFiles) close() {
	for _, f := range *o {
		f.Close()
	}
}

var firstPart = regexp.MustCompile(`-00001(-of-\d{5}\.gguf)$`)

func (o *openFiles) readGGUF(path string) (*gguf.File, error) {
	return gguf.ReadSplit(func(part int) (*io.SectionReader, error) {
		return o.open(firstPart.ReplaceAllString(path, fmt.Sprintf("-%05d$1", part+1)))
	})
}

func (o *openFiles) readDirectory(dir string) (*gguf.File, error) {
	open := func(name string) (*io.SectionReader, error) { return o.open(filepath.Join(dir, name)) }
	model, err := huggingface.Inspect(func(name string) ([]byte, error) {
		r, err := open(name)
		if err != nil {
			return nil, err
		}
		b := make([]byte, min(r.Size(), huggingface.MaxFileSize+1))
		_, err = io.ReadFull(r, b)
		return b, err
	})
	if err != nil {
		return nil, err
	}
	return model.Open(open)
}
