package client

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"idlemesh/mesh/blob"
	"idlemesh/mesh/internal/recode"
	"idlemesh/mesh/wire"
)

// ExcerptInput returns an input with a range of a file, which is converted as it is read and never copied to disk.
// The input cannot be read once the file differs from what info describes.
func ExcerptInput(name, path string, info fs.FileInfo, e wire.Excerpt) (Input, error) {
	conversion, err := recode.New(e.Types, e.Length)
	if err != nil {
		return Input{}, fmt.Errorf("%s: %w", path, err)
	}
	if !info.Mode().IsRegular() || e.Offset < 0 || e.Offset > info.Size()-e.Length {
		return Input{}, fmt.Errorf("%s is not a regular file with %d bytes at offset %d", path, e.Length, e.Offset)
	}
	type content struct {
		*io.SectionReader
		io.Closer
	}
	open := func() (content, error) {
		f, err := os.Open(path)
		if err != nil {
			return content{}, err
		}
		if now, err := f.Stat(); err != nil || !unchanged(info, now) {
			return content{}, errors.Join(fmt.Errorf("%s: %w", path, blob.ErrChanged), err, f.Close())
		}
		return content{conversion.ReaderAt(f, e.Offset), watchedFile{f, info}}, nil
	}
	source := blob.Source{Size: conversion.Size(), Open: func() (blob.Content, error) { return open() }}
	return Input{Name: name, Source: &source, Open: func() (io.ReadCloser, error) { return open() }}, nil
}
