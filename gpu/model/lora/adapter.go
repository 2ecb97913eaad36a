// Package lora reads and writes low-rank adapters (LoRA) for language models, as safetensors files.
package lora

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"

	"idlemesh/gpu/model/internal/safetensors"
)

// ErrFormat is wrapped by errors about invalid or unsupported adapters.
var ErrFormat = errors.New("invalid or unsupported file")

// An Adapter adds Alpha/Rank · B·A to some weights of a model. Each adapted weight has two tensors, named after the
// weight's GGUF name. For an out×in weight, NAME.lora_a holds A (Rank×in) and NAME.lora_b holds B (out×Rank).
type Adapter struct {
	Rank    int
	Alpha   float64
	Tensors map[string]Tensor
}

// A Tensor is a row-major matrix of little-endian float32 values.
type Tensor struct {
	Rows, Columns int
	Data          []byte
}

const (
	maxFileSize  = 1 << 30
	maxDimension = 1 << 20
)

// Write encodes the adapter deterministically.
func (a *Adapter) Write(w io.Writer) error {
	metadata := map[string]string{"alpha": strconv.FormatFloat(a.Alpha, 'g', -1, 64), "rank": strconv.Itoa(a.Rank)}
	return writeTensors(w, metadata, a.Tensors)
}

func writeTensors(w io.Writer, metadata map[string]string, all map[string]Tensor) error {
	names, tensors, offset := slices.Sorted(maps.Keys(all)), map[string]safetensors.Tensor{}, uint64(0)
	for _, name := range names {
		t := all[name]
		end := offset + uint64(len(t.Data))
		tensors[name] = safetensors.Tensor{
			DType: "F32", Shape: []uint64{uint64(t.Rows), uint64(t.Columns)}, Offsets: [2]uint64{offset, end},
		}
		offset = end
	}
	if err := safetensors.WriteHeader(w, metadata, tensors); err != nil {
		return err
	}
	for _, name := range names {
		if _, err := w.Write(all[name].Data); err != nil {
			return err
		}
	}
	return nil
}

// Read decodes an adapter of at most 1 GiB.
func Read(r io.Reader) (*Adapter, error) { return read(r, decode) }

func read(r io.Reader, decode func([]byte) (*Adapter, error)) (*Adapter, error) {
	b, err := io.ReadAll(io.LimitReader(r, maxFileSize+1))
	if err != nil {
		return nil, fmt.Errorf("adapter: %w", err)
	}
	if len(b) > maxFileSize {
		return nil, fmt.Errorf("adapter: %w: the file is larger than 1 GiB", ErrFormat)
	}
	a, err := decode(b)
	if err != nil {
		return nil, fmt.Errorf("adapter: %w: %v", ErrFormat, err)
	}
	return a, nil
}

func decode(b []byte) (*Adapter, error) {
	header, err := safetensors.ReadHeader(bytes.NewReader(b), uint64(len(b)))
	if err != nil {
		return nil, err
	}
	a := &Adapter{Tensors: map[string]Tensor{}}
	var metadata struct{ Rank, Alpha string }
	if err = json.Unmarshal(header.Metadata, &metadata); err == nil {
		a.Rank, err = strconv.Atoi(metadata.Rank)
	}
	if err == nil {
		a.Alpha, err = strconv.ParseFloat(metadata.Alpha, 64)
	}
	if err != nil || a.Rank <= 0 || a.Rank > maxDimension {
		return nil, errors.New("the metadata must have rank and alpha, as in the adapter.safetensors of finetune; " +
			"an adapter from peft needs its " + PEFTConfig)
	}
	for _, name := range header.Names() {
		t, err := header.Tensor(name)
		if err == nil && (t.DType != "F32" || len(t.Shape) != 2 || slices.Max(t.Shape) > maxDimension) {
			err = fmt.Errorf("%s of shape %d, want an F32 matrix", t.DType, t.Shape)
		}
		if err != nil {
			return nil, fmt.Errorf("tensor %s: %v", name, err)
		}
		a.Tensors[name] = Tensor{int(t.Shape[0]), int(t.Shape[1]), b[header.DataStart:][t.Offsets[0]:t.Offsets[1]]}
	}
	return a, nil
}
