// Package lora reads and writes adapters of language models in the format safetensors. To a
// matrix of a model they add the product of two thin ones, which is what finetune learns.
package lora

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
)

// ErrFormat is wrapped by errors about files that are not what they should be.
var ErrFormat = errors.New("not an adapter that can be read here")

// An Adapter has for a matrix NAME, as GGUF files call it, two tensors: NAME.lora_a, whose Rank
// rows are as long as the matrix's, and NAME.lora_b, with a row for each of the matrix's. x
// times their product counts Alpha/Rank.
type Adapter struct {
	Rank    int
	Alpha   float64
	Tensors map[string]Tensor
}

// A Tensor has rows of numbers in binary32, little endian.
type Tensor struct {
	Rows, Columns int
	Data          []byte
}

const (
	mostBytes  = 1 << 30
	mostHeader = 1 << 22
	widest     = 1 << 20 // rows and columns
)

// entry is what the header of safetensors says of a tensor.
type entry struct {
	Type    string    `json:"dtype"`
	Shape   []int     `json:"shape"`
	Offsets [2]uint64 `json:"data_offsets"`
}

// Write writes an adapter. Equal ones give equal bytes.
func (a *Adapter) Write(w io.Writer) error {
	header := map[string]any{"__metadata__": map[string]string{"alpha": strconv.FormatFloat(a.Alpha, 'g', -1, 64), "rank": strconv.Itoa(a.Rank)}}
	names, off := slices.Sorted(maps.Keys(a.Tensors)), uint64(0)
	for _, name := range names {
		t := a.Tensors[name]
		end := off + uint64(len(t.Data))
		header[name], off = entry{"F32", []int{t.Rows, t.Columns}, [2]uint64{off, end}}, end
	}
	b, err := json.Marshal(header)
	if err != nil {
		return err
	}
	b = append(b, bytes.Repeat([]byte{' '}, -len(b)&7)...)
	if _, err := w.Write(append(binary.LittleEndian.AppendUint64(nil, uint64(len(b))), b...)); err != nil {
		return err
	}
	for _, name := range names {
		if _, err := w.Write(a.Tensors[name].Data); err != nil {
			return err
		}
	}
	return nil
}

// Read reads an adapter, of at most 1 GiB.
func Read(r io.Reader) (*Adapter, error) {
	b, err := io.ReadAll(io.LimitReader(r, mostBytes+1))
	if err != nil {
		return nil, fmt.Errorf("adapter: %w", err)
	}
	if len(b) < 8 || len(b) > mostBytes {
		return nil, fmt.Errorf("adapter: %w: it has %d bytes", ErrFormat, len(b))
	}
	size := binary.LittleEndian.Uint64(b)
	if b = b[8:]; size > mostHeader || size > uint64(len(b)) {
		return nil, fmt.Errorf("adapter: %w: a header of %d bytes", ErrFormat, size)
	}
	var header map[string]json.RawMessage
	if err := json.Unmarshal(b[:size], &header); err != nil {
		return nil, fmt.Errorf("adapter: %w: header: %v", ErrFormat, err)
	}
	a := &Adapter{Tensors: map[string]Tensor{}}
	var about struct{ Rank, Alpha string }
	err = json.Unmarshal(header["__metadata__"], &about)
	delete(header, "__metadata__")
	if err == nil {
		a.Rank, err = strconv.Atoi(about.Rank)
	}
	if err == nil {
		a.Alpha, err = strconv.ParseFloat(about.Alpha, 64)
	}
	if err != nil || a.Rank <= 0 || a.Rank > widest {
		return nil, fmt.Errorf("adapter: %w: its metadata must have rank and alpha, as finetune writes them", ErrFormat)
	}
	for name, text := range header {
		if a.Tensors[name], err = place(text, b[size:]); err != nil {
			return nil, fmt.Errorf("adapter: %w: tensor %s: %v", ErrFormat, name, err)
		}
	}
	return a, nil
}

func place(text []byte, data []byte) (t Tensor, err error) {
	var e entry
	if err := json.Unmarshal(text, &e); err != nil {
		return t, err
	}
	if e.Type != "F32" || len(e.Shape) != 2 {
		return t, fmt.Errorf("%s of shape %d, want F32 with rows and columns", e.Type, e.Shape)
	}
	t.Rows, t.Columns = e.Shape[0], e.Shape[1]
	from, to := e.Offsets[0], e.Offsets[1]
	if t.Rows <= 0 || t.Rows > widest || t.Columns <= 0 || t.Columns > widest ||
		from > to || to > uint64(len(data)) || to-from != 4*uint64(t.Rows)*uint64(t.Columns) {
		return t, fmt.Errorf("%d by %d at %d of %d bytes", t.Rows, t.Columns, e.Offsets, len(data))
	}
	t.Data = data[from:to]
	return t, nil
}
