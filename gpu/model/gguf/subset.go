package gguf

import (
	"bytes"
	"io"
	"sort"
)

// Subset returns a GGUF file with the given metadata and some tensors of f. It copies nothing: the tensors are read
// from f's files on demand. The result is safe for concurrent ReadAt calls if those files are.
func (f *File) Subset(values map[string]any, names []string) (*io.SectionReader, error) {
	tensors := make([]Tensor, len(names))
	for i, name := range names {
		tensors[i] = f.Tensors[name]
	}
	var header bytes.Buffer
	if err := writeHeader(&header, values, names, tensors); err != nil {
		return nil, err
	}
	var all concatenation
	all.add(bytes.NewReader(header.Bytes()), 0, int64(header.Len()))
	padding := bytes.NewReader(make([]byte, 32))
	for _, t := range tensors {
		all.add(f.r[t.Split], int64(t.Offset), int64(t.Size))
		all.add(padding, 0, int64(-t.Size&31))
	}
	return io.NewSectionReader(&all, 0, all.size), nil
}

// Merge adds the tensors of a single-file model to f. They replace any tensors with the same names.
func (f *File) Merge(other *File) {
	split := f.AddSplit(other.r[0])
	for name, t := range other.Tensors {
		t.Split = split
		f.Tensors[name] = t
	}
}

// A concatenation reads several sections as one.
type concatenation struct {
	sections []*io.SectionReader
	ends     []int64
	size     int64
}

func (c *concatenation) add(r io.ReaderAt, off, n int64) {
	c.size += n
	c.sections, c.ends = append(c.sections, io.NewSectionReader(r, off, n)), append(c.ends, c.size)
}

// ReadAt implements io.ReaderAt for ranges within the concatenation.
func (c *concatenation) ReadAt(p []byte, off int64) (done int, err error) {
	for done < len(p) {
		i := sort.Search(len(c.ends), func(i int) bool { return c.ends[i] > off })
		part := p[done:][:min(int64(len(p)-done), c.ends[i]-off)]
		n, err := c.sections[i].ReadAt(part, off-c.ends[i]+c.sections[i].Size())
		done += n
		off += int64(n)
		if n < len(part) {
			return done, err
		}
	}
	return done, nil
}
