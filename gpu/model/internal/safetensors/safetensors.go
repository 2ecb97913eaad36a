// Package safetensors reads and writes the header of safetensors files.
//
// The reader checks every size and offset against the file, so it is safe on untrusted input.
package safetensors

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
)

const (
	maxHeaderSize = 1 << 26
	maxTensors    = 1 << 16
	maxEntrySize  = 1 << 10
	maxTensorSize = 1 << 40
	metadataKey   = "__metadata__"
)

// elementSizes holds the size in bytes of each supported dtype.
var elementSizes = map[string]uint64{"F32": 4, "F16": 2, "BF16": 2}

// A Tensor describes one tensor of a file.
type Tensor struct {
	DType   string    `json:"dtype"`
	Shape   []uint64  `json:"shape"`        // outermost dimension first
	Offsets [2]uint64 `json:"data_offsets"` // start and end, relative to Header.DataStart
}

// A Header is the table of contents of a file. Entries are decoded on demand, so a tensor that the caller ignores may
// have an unsupported type.
type Header struct {
	// Metadata is the file's free-form JSON object, or nil.
	Metadata json.RawMessage
	// DataStart is the file offset of the tensor data.
	DataStart uint64

	dataSize uint64
	entries  map[string]json.RawMessage
}

// ReadHeader reads the header of a file of size bytes.
func ReadHeader(r io.ReaderAt, size uint64) (*Header, error) {
	var length [8]byte
	if _, err := r.ReadAt(length[:], 0); err != nil {
		return nil, fmt.Errorf("the file has %d bytes, too few for a header", size)
	}
	n := binary.LittleEndian.Uint64(length[:])
	if n > maxHeaderSize || n+8 > size {
		return nil, fmt.Errorf("not a safetensors file: invalid header of %d bytes in a file of %d bytes",
			n, size)
	}
	h := &Header{DataStart: 8 + n, dataSize: size - 8 - n}
	var err error
	if h.entries, err = readEntries(io.NewSectionReader(r, 8, int64(n))); err != nil {
		return nil, fmt.Errorf("header: %v", err)
	}
	h.Metadata = h.entries[metadataKey]
	delete(h.entries, metadataKey)
	return h, nil
}

// readEntries reads a JSON object one entry at a time, so that it stops at the limit before using much memory.
func readEntries(header io.Reader) (map[string]json.RawMessage, error) {
	d := jsontext.NewDecoder(header, jsontext.AllowDuplicateNames(true))
	errLimit := fmt.Errorf("it exceeds the limit of %d tensors, each described in %d bytes", maxTensors, maxEntrySize)
	if open, err := d.ReadToken(); open.Kind() != jsontext.KindBeginObject {
		return nil, cmp.Or(err, errors.New("it is not a JSON object"))
	}
	entries := map[string]json.RawMessage{}
	for d.PeekKind() != jsontext.KindEndObject {
		key, err := d.ReadToken()
		if err != nil {
			return nil, err
		}
		name := key.String()
		value, err := d.ReadValue()
		if err != nil {
			return nil, err
		}
		if len(entries) == maxTensors || len(name) > maxEntrySize || len(value) > maxEntrySize && name != metadataKey {
			return nil, errLimit
		}
		entries[name] = value.Clone()
	}
	_, err := d.ReadToken()
	return entries, err
}

// Names returns the names of the tensors, sorted.
func (h *Header) Names() []string { return slices.Sorted(maps.Keys(h.entries)) }

// Tensor returns the named tensor. Its offsets lie within the file and agree with its shape and dtype.
func (h *Header) Tensor(name string) (Tensor, error) {
	return h.tensor(name, elementSizes, "F32, F16 or BF16")
}

// Bytes is like Tensor for a tensor of packed data, whose dtype is U8.
func (h *Header) Bytes(name string) (Tensor, error) {
	return h.tensor(name, map[string]uint64{"U8": 1}, "U8")
}

func (h *Header) tensor(name string, sizes map[string]uint64, want string) (t Tensor, err error) {
	if err := json.Unmarshal(h.entries[name], &t); err != nil {
		return t, err
	}
	size, ok := sizes[t.DType]
	if !ok {
		return t, fmt.Errorf("its dtype is %q, want %s", t.DType, want)
	}
	for _, d := range t.Shape {
		if d == 0 || d > maxTensorSize/size {
			return t, fmt.Errorf("invalid dimension %d", d)
		}
		size *= d
	}
	if t.Offsets[1] > h.dataSize {
		return t, fmt.Errorf("its data offsets %d exceed the %d bytes of data; the file may be truncated",
			t.Offsets, h.dataSize)
	}
	if start, end := t.Offsets[0], t.Offsets[1]; start > end || end-start != size {
		return t, fmt.Errorf("%s tensor of shape %d does not match its data offsets %d", t.DType, t.Shape, t.Offsets)
	}
	return t, nil
}

// WriteHeader writes a header deterministically. It pads the header so that the data is aligned to 8 bytes.
func WriteHeader(w io.Writer, metadata map[string]string, tensors map[string]Tensor) error {
	entries := map[string]any{metadataKey: metadata}
	for name, t := range tensors {
		entries[name] = t
	}
	b, err := json.Marshal(entries)
	if err != nil {
		return err
	}
	b = append(b, bytes.Repeat([]byte{' '}, -len(b)&7)...)
	_, err = w.Write(append(binary.LittleEndian.AppendUint64(nil, uint64(len(b))), b...))
	return err
}
