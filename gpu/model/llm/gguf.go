package llm

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/arch"
	"idlemesh/gpu/model/internal/tensor"
	"idlemesh/gpu/model/tokenizer"
)

// PartPath returns the input path of one part of a split model: model, model.2, model.3 for parts 0, 1 and 2.
func PartPath(path string, part int) string {
	if part == 0 {
		return path
	}
	return fmt.Sprint(path, ".", part+1)
}

var errIndivisible = errors.New("model: its layers share KV caches or embeddings, so it needs a single device")

// loadGGUF loads a GGUF model, which may be split over several inputs. With a stage, it loads that part of a model
// that is stored by layers.
func loadGGUF(dev InputDevice, path string, open Opener, steps, sequences int, stage *Stage) (*Model, error) {
	ld := tensor.Loader{Device: dev}
	openPart := func(path string) (*io.SectionReader, error) {
		r, err := open(path)
		if err == nil {
			ld.Parts = append(ld.Parts, tensor.Part{Path: path, Size: uint64(r.Size())})
		}
		return r, err
	}
	var err error
	if stage == nil {
		ld.File, err = gguf.ReadSplit(func(part int) (*io.SectionReader, error) {
			return openPart(PartPath(path, part))
		})
	} else {
		ld.File, err = stage.read(path, openPart)
	}
	if err != nil {
		return nil, err
	}
	s, err := arch.Read(ld.File)
	if err != nil {
		return nil, err
	}
	stage = cmp.Or(stage, &Stage{Head: true, End: s.Layers})
	if stage.End > s.Layers {
		return nil, fmt.Errorf("model: %w: it has %d layers, not %d", ErrFormat, s.Layers, stage.End)
	}
	if !s.Divisible() && (!stage.Head || stage.End < s.Layers) {
		return nil, errIndivisible
	}
	var tok *tokenizer.Tokenizer
	if stage.Head {
		if tok, err = tokenizer.FromGGUF(ld.File, s.Vocab); err != nil {
			return nil, err
		}
	}
	w, err := s.Load(&ld, stage.Head, stage.First, stage.End)
	if err = cmp.Or(err, s.ReadRoPEFactors(ld.File, Config(s.Config).contextFor(steps))); err != nil {
		return nil, err
	}
	var images imageInput
	if sequences > 0 {
		if images, err = loadImageInput(&ld, s, Config(s.Config).contextFor(steps), stage.Head); err != nil {
			return nil, err
		}
	}
	m, err := newModel(dev, s, steps, sequences)
	if err != nil {
		return nil, err
	}
	m.Tokenizer, m.weights, m.firstLayer, m.images = tok, w, stage.First, images
	m.decoder.FirstLayer = stage.First
	m.hasMXFP4 = ld.File.HasMXFP4()
	if sequences == 0 && m.hasHalves() {
		m.maxBatch = m.smallPassTokens()
	}
	return m, nil
}

// Supported returns an error if the metadata or the tensor types of a model rule out running it. It needs only the
// header of the first file, so it can run before a download. It accepts types that gguf.File.Convert must rewrite.
func Supported(f *gguf.File) error {
	s, err := arch.Read(f)
	if err == nil {
		_, err = tokenizer.FromGGUF(f, s.Vocab)
	}
	for _, name := range slices.Sorted(maps.Keys(f.Tensors)) {
		typ := f.Tensors[name].Type
		if _, unknown := typ.Kernel(); err == nil && unknown != nil && !typ.NeedsConversion() {
			err = fmt.Errorf("model: tensor %s: %w", name, unknown)
		}
	}
	return err
}

// Complete is like Supported for a whole model, and also checks that it has every weight in the right shape.
func Complete(f *gguf.File) error {
	s, err := arch.Read(f)
	if err != nil {
		return err
	}
	if _, err := s.Load(&tensor.Loader{File: f}, true, 0, s.Layers); err != nil {
		return err
	}
	return Supported(f)
}
