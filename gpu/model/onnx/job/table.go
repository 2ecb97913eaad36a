package job

import (
	"io"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/contract"
	"idlemesh/gpu/internal/runner/proto"
	"idlemesh/gpu/model/onnx"
)

// These job inputs hold a sample table, whose format docs/internals/onnx-runner.md describes. Unlike directories of
// .npy files, a table can have any number of samples, and stores a row that recurs only once.
const (
	TableFile = contract.TableFile
	RowsFile  = contract.RowsFile
)

const (
	tableMagic  = contract.TableMagic
	headerBytes = contract.TableHeaderBytes
	offsetBytes = contract.OffsetBytes
	extentBytes = contract.ExtentBytes
	windowBytes = 64 << 10
)

// A table reads samples from files that it does not trust. Its methods report errors through package abort.
type table struct {
	inputs           []onnx.Info
	count            int
	offsets, records window // Both read TableFile, each in sequence.
	rows             *io.SectionReader
}

// openTable checks the header of a sample table, and aborts if it is invalid. The samples are read on demand.
func openTable(samples, rows *io.SectionReader, inputs []onnx.Info) *table {
	t := &table{inputs: inputs, offsets: window{file: samples}, records: window{file: samples}, rows: rows}
	header := contract.DecodeTableHeader(t.offsets.read(0, headerBytes))
	if string(header.Magic[:]) != tableMagic {
		abort.Errorf("not a sample table of this release; use the meshctl that came with the Python package")
	}
	count := header.Samples
	if count == 0 || count >= uint64(samples.Size()-headerBytes)/offsetBytes {
		abort.Errorf("%d bytes cannot hold %d samples", samples.Size(), count)
	}
	t.count = int(count)
	return t
}

// sample returns one tensor for each input of the model, whose data is left out unless withData is set. An input that
// the sample omits is an empty vector.
func (t *table) sample(index int, withData bool) []onnx.Tensor {
	bounds := fields(t.offsets.read(headerBytes+offsetBytes*uint64(index), 2*offsetBytes))
	start := contract.DecodeOffset(bounds.next(offsetBytes)).Position
	end := contract.DecodeOffset(bounds.next(offsetBytes)).Position
	record := fields(t.records.read(start, end-start))

	tensors := make([]onnx.Tensor, len(t.inputs))
	for len(record) > 0 {
		header := contract.DecodeInputHeader(record.next(contract.InputHeaderBytes))
		input := int(header.Input)
		if input >= len(tensors) || tensors[input].Shape != nil {
			abort.Errorf("input number %d is unknown or repeated", input)
		}
		tensors[input] = t.tensor(header, &record, withData)
	}
	for i, info := range t.inputs {
		if tensors[i].Shape == nil {
			tensors[i] = onnx.Tensor{Type: info.Type, Shape: []int{0}}
		}
		tensors[i].Name = info.Name
	}
	return tensors
}

// tensor decodes the next tensor of a record. It widens 16-bit floating-point numbers, as the runner computes in
// float32.
func (t *table) tensor(header contract.InputHeader, record *fields, withData bool) onnx.Tensor {
	stored, rank, hasRows := onnx.DataType(header.Type), int(header.Axes), header.HasRows
	x := onnx.Tensor{Type: stored, Shape: make([]int, rank)}
	for axis := range x.Shape {
		x.Shape[axis] = int(contract.DecodeAxis(record.next(contract.AxisBytes)).Size)
	}
	size := array.Count(x.Shape) * stored.Size()
	if stored.Size() == 0 || size > array.MaxBytes || hasRows && (rank == 0 || size == 0) {
		abort.Errorf("a tensor of type %d and shape %v is invalid, or exceeds %d MiB", header.Type, x.Shape,
			array.MaxBytes>>20)
	}
	payloadBytes := size
	if hasRows {
		payloadBytes = extentBytes * x.Shape[0]
	}
	payload := record.next(payloadBytes)

	if stored == onnx.Float16 || stored == onnx.BFloat16 {
		x.Type = onnx.Float32
	}
	switch {
	case !withData:
		return x
	case hasRows:
		x.Data = t.gather(payload, size/x.Shape[0], stored.Size())
	default:
		x.Data = slices.Clone(payload)
	}
	if x.Type != stored {
		x.Data = array.Decode(stored, x.Shape, x.Data).Cast(x.Type).Bytes()
	}
	return x
}

// gather returns the rows that some extents locate. A row that is stored shorter repeats its last element, so a
// sample is stored once however it is padded.
func (t *table) gather(extents fields, rowBytes, elementBytes int) []byte {
	data := make([]byte, len(extents)/extentBytes*rowBytes)
	for row := range slices.Chunk(data, rowBytes) {
		extent := contract.DecodeExtent(extents.next(extentBytes))
		offset, length := extent.Offset, int(extent.Length)
		if length == 0 || length > rowBytes || length%elementBytes != 0 || !contains(t.rows, offset, uint64(length)) {
			abort.Errorf("a row of %d bytes at %d does not fit its tensor or %s", length, offset, RowsFile)
		}
		abort.On(proto.ReadAt(t.rows, row[:length], int64(offset)))
		padding := row[length-elementBytes:]
		for filled := elementBytes; filled < len(padding); filled *= 2 {
			copy(padding[filled:], padding[:filled])
		}
	}
	return data
}

func contains(file *io.SectionReader, offset, length uint64) bool {
	size := uint64(file.Size())
	return offset <= size && length <= size-offset
}

// A window reads ahead, so that consecutive short reads cost one read of the file.
type window struct {
	file  *io.SectionReader
	start uint64
	data  []byte
}

// read returns bytes that are valid until the next call.
func (w *window) read(offset, length uint64) []byte {
	if !contains(w.file, offset, length) || length > array.MaxBytes {
		abort.Errorf("the table is truncated or invalid at byte %d", offset)
	}
	if offset < w.start || offset+length > w.start+uint64(len(w.data)) {
		size := min(max(length, windowBytes), uint64(w.file.Size())-offset)
		data := slices.Grow(w.data[:0], int(size))[:size]
		w.data = nil // A failed read must not leave its bytes behind.
		abort.On(proto.ReadAt(w.file, data, int64(offset)))
		w.start, w.data = offset, data
	}
	return w.data[offset-w.start:][:length]
}

// The fields type holds little-endian fields that have not been decoded yet.
type fields []byte

func (f *fields) next(length int) []byte {
	if length > len(*f) {
		abort.Errorf("a record is truncated")
	}
	field := (*f)[:length]
	*f = (*f)[length:]
	return field
}
