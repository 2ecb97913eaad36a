package proto

import (
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
)

// inlineBytes is the size up to which tensor data is decoded with the graph, which saves a later read of the file.
const inlineBytes = 256

// A Tensor is a TensorProto. Its data is either in Array, or at Offset of a file in little-endian order.
type Tensor struct {
	Name   string
	Type   array.Type
	Shape  []int
	Array  *array.Array
	File   string // path relative to the model's directory; empty means the model file itself
	Offset int64
}

// Size returns the length of the tensor's data in bytes.
func (t *Tensor) Size() int64 { return int64(array.Count(t.Shape)) * int64(t.Type.Size()) }

// Load returns the tensor's elements, reading them from file if necessary.
func (t *Tensor) Load(file io.ReaderAt) *array.Array {
	if t.Array != nil {
		return t.Array
	}
	if t.Size() > array.MaxBytes {
		abort.Errorf("tensor %q exceeds %d MiB of module memory", t.Name, array.MaxBytes>>20)
	}
	data := make([]byte, t.Size())
	abort.On(ReadAt(file, data, t.Offset))
	return array.Decode(t.Type, t.Shape, data)
}

// ReadTensor decodes a file that holds a single TensorProto.
func ReadTensor(file io.ReaderAt, size int64) (a *array.Array, err error) {
	r, all := newReader(file, size)
	err = abort.Catch(func() { a = (&decoder{reader: r}).tensor(all).Load(file) })
	return a, err
}

// tensorData holds the fields in which a TensorProto may store its elements.
type tensorData struct {
	ranges   []field // raw_data, float_data and double_data, which are all little-endian arrays
	ints     []int   // int32_data, int64_data and uint64_data
	external bool
	length   int64 // of external data; -1 if it is not given
}

func (d *decoder) tensor(f field) *Tensor {
	t, data := &Tensor{}, tensorData{length: -1}
	d.message(f, func(f field) {
		switch f.number {
		case 1:
			t.Shape = d.ints(t.Shape, f)
		case 2:
			t.Type = array.Type(d.int(f))
		case 4, 9, 10:
			d.charge(messageBytes)
			data.ranges = append(data.ranges, f)
		case 5, 7, 11:
			data.ints = d.ints(data.ints, f)
		case 8:
			t.Name = d.string(f)
		case 13:
			d.externalEntry(f, t, &data)
		case 14:
			data.external = d.int(f) == 1
		}
	})
	if err := abort.Catch(func() { d.locate(t, data) }); err != nil {
		abort.Errorf("tensor %q: %w", t.Name, err)
	}
	return t
}

func (d *decoder) externalEntry(f field, t *Tensor, data *tensorData) {
	var key, value string
	d.message(f, func(f field) {
		switch f.number {
		case 1:
			key = d.string(f)
		case 2:
			value = d.string(f)
		}
	})
	number := func() int64 {
		n, err := strconv.ParseUint(value, 10, 62)
		if err != nil {
			abort.Errorf("tensor %q: invalid external data %s %q", t.Name, key, value)
		}
		return int64(n)
	}
	switch key {
	case "location":
		t.File = path.Clean(value)
	case "offset":
		t.Offset = number()
	case "length":
		data.length = number()
	}
}

// locate checks that the data matches the shape, and records where it lies.
func (d *decoder) locate(t *Tensor, data tensorData) {
	if t.Type.Size() == 0 {
		abort.Errorf("%v tensors are not supported", t.Type)
	}
	have := int64(len(data.ints) * t.Type.Size())
	for _, f := range data.ranges {
		have += f.to - f.from
	}
	if !data.external {
		t.File = ""
	} else if have = data.length; have < 0 {
		have = t.Size()
	}
	switch {
	case have != t.Size():
		abort.Errorf("%v%v needs %d bytes, but has %d", t.Type, t.Shape, t.Size(), have)
	case data.external:
		if !fs.ValidPath(t.File) || t.File == "." || strings.ContainsAny(t.File, `\:`) {
			abort.Errorf("external data %q is outside the model's directory", t.File)
		}
		d.external = append(d.external, t)
	case len(data.ints) > 0:
		t.Array = array.New(t.Type, t.Shape...)
		for i, v := range data.ints {
			t.Array.SetBits(i, uint64(v))
		}
	case len(data.ranges) == 1 && have > inlineBytes:
		t.Offset = data.ranges[0].from
	default:
		d.charge(8 * int64(array.Count(t.Shape)))
		raw := slices.Grow([]byte(nil), int(have))
		for _, f := range data.ranges {
			raw = append(raw, d.payload(f)...)
		}
		t.Array = array.Decode(t.Type, t.Shape, raw)
	}
}
