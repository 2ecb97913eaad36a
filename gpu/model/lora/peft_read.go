package lora

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/internal/safetensors"
)

// These are the files of an adapter that peft has saved.
const (
	PEFTWeights = "adapter_model.safetensors"
	PEFTConfig  = "adapter_config.json"
)

const mergeAdvice = "merge the adapter into its model with peft's merge_and_unload"

var peftName = regexp.MustCompile(
	`^base_model\.model\.(model\.(?:language_model\.)?layers\.(\d+)\.(.+))\.lora_([AB])\.weight$`)

// ReadPEFT decodes the two files of an adapter that peft has saved, for a model without linear attention. See Layout
// for interleavedHead, and Layout.ReadPEFT for other models.
func ReadPEFT(weights, config io.Reader, interleavedHead int) (*Adapter, error) {
	return Layout{InterleavedHead: interleavedHead}.ReadPEFT(weights, config)
}

// ReadPEFT decodes the two files of an adapter that peft has saved, for a model with this layout. If the modules differ
// in rank or scale, their tensors are padded to the highest rank, and the scales are folded into B.
func (l Layout) ReadPEFT(weights, config io.Reader) (*Adapter, error) {
	c, err := readPEFTConfig(config)
	if err != nil {
		return nil, fmt.Errorf("adapter: %w: %s: %v", ErrFormat, PEFTConfig, err)
	}
	return read(weights, func(b []byte) (*Adapter, error) {
		factors, err := decodeFactors(b, c, l)
		if err != nil {
			return nil, err
		}
		return combine(factors)
	})
}

// A factor is the matrix A or B of one module.
type factor struct {
	name          string // as in Adapter.Tensors
	isB           bool
	rows, columns int
	rank          int
	scale         float64
	values        []float32
}

// decodeFactors decodes each tensor of the safetensors file b as a LoRA matrix A or B. It refuses tensors that together
// exceed the file's data, so that overlapping ones cannot multiply the memory used.
func decodeFactors(b []byte, c peftConfig, l Layout) (all []factor, err error) {
	header, err := safetensors.ReadHeader(bytes.NewReader(b), uint64(len(b)))
	if err != nil {
		return nil, err
	}
	data, total := b[header.DataStart:], uint64(0)
	for _, name := range header.Names() {
		var f factor
		t, err := header.Tensor(name)
		total += t.Offsets[1] - t.Offsets[0]
		if err == nil && total > uint64(len(data)) {
			err = errors.New("it overlaps another tensor")
		}
		if err == nil {
			f, err = describeFactor(name, t.Shape, c)
		}
		if err == nil {
			err = f.decode(t.DType, data[t.Offsets[0]:t.Offsets[1]], l)
		}
		if err != nil {
			return nil, fmt.Errorf("tensor %.100q: %v", name, err)
		}
		all = append(all, f)
	}
	return all, nil
}

func describeFactor(name string, shape []uint64, c peftConfig) (f factor, err error) {
	m, projection := peftName.FindStringSubmatch(name), ""
	if m != nil {
		projection = projectionOf(m[3])
	}
	if projection == "" {
		return f, errors.New("only LoRA on the projections of the layers is supported; " + mergeAdvice)
	}
	if len(shape) != 2 || slices.Min(shape) == 0 || slices.Max(shape) > maxDimension {
		return f, fmt.Errorf("its shape is %d, want a matrix", shape)
	}
	f = factor{name: "blk." + m[2] + "." + projection, isB: m[4] == "B", rows: int(shape[0]), columns: int(shape[1])}
	if f.isB {
		f.name, f.rank = f.name+".weight.lora_b", f.columns
	} else {
		f.name, f.rank = f.name+".weight.lora_a", f.rows
	}
	f.scale, err = c.scale(m[1], f.rank)
	return f, err
}

// decode reads the values, and puts them in the order of the GGUF model.
func (f *factor) decode(dtype string, data []byte, l Layout) error {
	stored := make([]float32, f.rows*f.columns)
	switch dtype {
	case "F16":
		kernel.F16.Expand(stored, data)
	case "BF16":
		kernel.BF16.Expand(stored, data)
	default:
		if _, err := binary.Decode(data, binary.LittleEndian, stored); err != nil {
			return err
		}
	}
	f.values = make([]float32, len(stored))
	return l.eachElement(f.name, f.rows, f.columns, func(own, peft int) { f.values[own] = stored[peft] })
}

// combine gives all factors the same rank and scale.
func combine(factors []factor) (*Adapter, error) {
	a, scale, size := &Adapter{Tensors: map[string]Tensor{}}, 0.0, uint64(0)
	for _, f := range factors {
		a.Rank, scale = max(a.Rank, f.rank), max(scale, f.scale)
		size += 4 * uint64(len(f.values)/f.rank)
	}
	if scale == 0 || size*uint64(a.Rank) > maxFileSize {
		return nil, errors.New("it needs tensors of up to 1 GiB in float32, and a positive lora_alpha")
	}
	a.Alpha = scale * float64(a.Rank)
	for _, f := range factors {
		t, rescale := Tensor{Rows: a.Rank, Columns: f.columns}, float32(1)
		if f.isB {
			t, rescale = Tensor{Rows: f.rows, Columns: a.Rank}, float32(f.scale/scale)
		}
		padded := make([]float32, t.Rows*t.Columns)
		for i, v := range f.values {
			padded[i/f.columns*t.Columns+i%f.columns] = v * rescale
		}
		t.Data, _ = binary.Append(nil, binary.LittleEndian, padded) // float32 has a fixed size.
		a.Tensors[f.name] = t
	}
	return a, nil
}
