package contract

import "encoding/binary"

// The structs in this file are stored in little-endian order without padding, and Python gets a class for each. Their
// decoders avoid reflection, which would cost fuel for every row.

// These are the sizes of the structs.
const (
	TableHeaderBytes  = 16
	OffsetBytes       = 8
	InputHeaderBytes  = 5
	AxisBytes         = 4
	ExtentBytes       = 12
	TensorHeaderBytes = 12
	StepHeaderWords   = 3
	RangeWords        = 2
)

// A TableHeader starts a TableFile. The Offset of each sample's record follows, and then that of the file's end.
type TableHeader struct {
	Magic   [8]byte
	Samples uint64
}

// DecodeTableHeader reads TableHeaderBytes bytes.
func DecodeTableHeader(b []byte) TableHeader {
	return TableHeader{[8]byte(b), binary.LittleEndian.Uint64(b[8:])}
}

// An Offset is a position in a TableFile.
type Offset struct{ Position uint64 }

// DecodeOffset reads OffsetBytes bytes.
func DecodeOffset(b []byte) Offset { return Offset{binary.LittleEndian.Uint64(b)} }

// An InputHeader starts a tensor in a sample's record. Each Axis follows, and then the elements or each row's Extent.
type InputHeader struct {
	Input   uint16 // the position among the model's inputs
	Type    uint8  // as in ONNX
	Axes    uint8
	HasRows bool
}

// DecodeInputHeader reads InputHeaderBytes bytes.
func DecodeInputHeader(b []byte) InputHeader {
	return InputHeader{binary.LittleEndian.Uint16(b), b[2], b[3], b[4] != 0}
}

// An Axis is one dimension of a tensor.
type Axis struct{ Size uint32 }

// DecodeAxis reads AxisBytes bytes.
func DecodeAxis(b []byte) Axis { return Axis{binary.LittleEndian.Uint32(b)} }

// An Extent locates the bytes of a row in a RowsFile.
type Extent struct {
	Offset uint64
	Length uint32
}

// DecodeExtent reads ExtentBytes bytes.
func DecodeExtent(b []byte) Extent {
	return Extent{binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint32(b[8:])}
}

// A TensorHeader starts a tensor in a TensorsFile. Each Axis follows, and then the elements.
type TensorHeader struct {
	Sample uint64
	Output uint16 // the number after TensorOutput
	Axes   uint8
	Type   uint8 // zero for float32, or ONNX's number for int64 or float64
}

// A StepHeader starts a step of a script. Each Range follows.
type StepHeader struct{ Graph, Unloads, Ranges int64 }

// DecodeStepHeader reads StepHeaderWords words.
func DecodeStepHeader(words []int64) StepHeader { return StepHeader{words[0], words[1], words[2]} }

// A Range is a part of a script's data.
type Range struct{ Start, Length int64 }

// DecodeRange reads RangeWords words.
func DecodeRange(words []int64) Range { return Range{words[0], words[1]} }

// Append appends the encoding of one of this file's structs.
func Append(b []byte, layout any) []byte {
	b, err := binary.Append(b, binary.LittleEndian, layout)
	if err != nil {
		panic(err)
	}
	return b
}
