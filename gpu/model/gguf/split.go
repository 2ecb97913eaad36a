package gguf

import (
	"fmt"
	"io"
)

// ReadSplit reads a model that may be split over several files. The open callback returns each file by its index,
// counted from 0. The metadata comes from the first file.
func ReadSplit(open func(part int) (*io.SectionReader, error)) (*File, error) {
	all, count := &File{Tensors: map[string]Tensor{}}, int64(1)
	for i := 0; int64(i) < count; i++ {
		r, err := open(i)
		if err != nil {
			return nil, fmt.Errorf("model: part %d of %d: %w", i+1, count, err)
		}
		f, err := Read(r, r.Size())
		if err != nil {
			return nil, err
		}
		no, _ := f.Values["split.no"].(int64)
		of, _ := f.Values["split.count"].(int64)
		if i == 0 {
			all.Values, count = f.Values, of
		}
		if no != int64(i) || of != count {
			return nil, fmt.Errorf("model: %w: the file is part %d of %d, want part %d of %d",
				ErrFormat, no+1, of, i+1, count)
		}
		for name, t := range f.Tensors {
			if _, twice := all.Tensors[name]; twice || len(all.Tensors) == maxEntries {
				return nil, fmt.Errorf("model: %w: tensor %q in part %d is a duplicate or exceeds the tensor limit",
					ErrFormat, name, i+1)
			}
			t.Split = i
			all.Tensors[name] = t
		}
		all.r = append(all.r, r)
	}
	return all, nil
}
