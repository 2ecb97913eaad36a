package gguf

import (
	"fmt"
	"io"
)

// ReadSplit reads a model that may be split over several files, which open gives in order from 0.
// Values are those of the first.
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
			return nil, fmt.Errorf("model: %w: it is part %d of %d, want part %d of %d", ErrFormat, no+1, of, i+1, count)
		}
		for name, t := range f.Tensors {
			if _, twice := all.Tensors[name]; twice || len(all.Tensors) == mostEntries {
				return nil, fmt.Errorf("model: %w: tensor %q of part %d is there twice, or one too many", ErrFormat, name, i+1)
			}
			t.Split = i
			all.Tensors[name] = t
		}
		all.r = append(all.r, r)
	}
	return all, nil
}
