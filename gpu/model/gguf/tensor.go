package gguf

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"

	"idlemesh/gpu/kernel"
)

// A Type is a GGML tensor type, which determines the element encoding.
type Type uint32

// These are the supported tensor types. Package kernel defines their block formats.
const (
	F32   Type = 0
	F16   Type = 1
	Q4    Type = 2 // Q4_0
	Q41   Type = 3
	Q50   Type = 6
	Q51   Type = 7
	Q8    Type = 8 // Q8_0
	Q2K   Type = 10
	Q3K   Type = 11
	Q4K   Type = 12
	Q5K   Type = 13
	Q6K   Type = 14
	IQ4NL Type = 20
	IQ4XS Type = 23
	BF16  Type = 30
)

var kernelTypes = map[Type]kernel.DType{
	F32: kernel.F32, F16: kernel.F16, BF16: kernel.BF16, Q4: kernel.Q40, Q41: kernel.Q41, Q50: kernel.Q50,
	Q51: kernel.Q51, Q8: kernel.Q80,
	Q2K: kernel.Q2K, Q3K: kernel.Q3K, Q4K: kernel.Q4K, Q5K: kernel.Q5K, Q6K: kernel.Q6K, IQ4NL: kernel.IQ4NL,
	IQ4XS: kernel.IQ4XS, MXFP4: kernel.MXFP4,
}

// otherNames holds the names of the types that have no kernel.Format.
var otherNames = map[Type]string{
	F32: "F32", 9: "Q8_1", 15: "Q8_K", 16: "IQ2_XXS", 17: "IQ2_XS", 18: "IQ3_XXS", 19: "IQ1_S",
	21: "IQ3_S", 22: "IQ2_S",
	24: "I8", 25: "I16", 26: "I32", 27: "I64", 28: "F64", 29: "IQ1_M", 34: "TQ1_0", 35: "TQ2_0",
	40: "NVFP4", 41: "Q1_0", 42: "Q2_0", 43: "F8_E4M3",
}

// Types returns the supported tensor types.
func Types() []Type { return slices.Sorted(maps.Keys(kernelTypes)) }

func (t Type) String() string {
	return cmp.Or(kernelTypes[t].Format().Name, otherNames[t], fmt.Sprint(uint32(t)))
}

// Kernel returns the element type with which kernels read a tensor of this type in place.
func (t Type) Kernel() (kernel.DType, error) {
	as, ok := kernelTypes[t]
	if t.NeedsConversion() {
		return 0, fmt.Errorf("%w: the tensor's type is %v; use the file that `meshctl models add` converts it to",
			ErrFormat, t)
	}
	if !ok {
		return 0, fmt.Errorf("%w: the tensor's type is %v, want one of %v", ErrFormat, t, Types())
	}
	return as, nil
}

// A blockSize gives the number of elements and bytes in one block of a tensor type.
type blockSize struct{ elements, bytes uint64 }

func (t Type) blockSize() (blockSize, error) {
	if c, ok := codebooks[t]; ok {
		return blockSize{codebookBlock, uint64(c.blockBytes)}, nil
	}
	as, err := t.Kernel()
	switch f := as.Format(); {
	case as == kernel.F32:
		return blockSize{1, 4}, err
	case f.Group == 0:
		return blockSize{1, 2}, nil
	default:
		return blockSize{uint64(f.Elements), uint64(f.Bytes)}, nil
	}
}

// size returns the bytes that n elements of a supported type occupy.
func (t Type) size(n uint64) uint64 {
	block, _ := t.blockSize()
	return n / block.elements * block.bytes
}

// Device returns the type to which Stream should convert a tensor of type t. It is the closest match among the types
// that Stream can produce.
func (t Type) Device() kernel.DType {
	switch t {
	case Q4:
		return kernel.Q4
	case Q8, Q6K:
		return kernel.Q8
	}
	return kernel.F32
}

// Stream reads a tensor, converts it to the requested type and passes the result to the callback in chunks. The type
// must be F32, Q8 or Q4, and Q4 is allowed only if the tensor is stored as Q4. The callback must not retain the slice
// that it receives.
func (f *File) Stream(t Tensor, as kernel.DType, emit func(off uint64, p []byte) error) error {
	block, err := t.Type.blockSize()
	if err != nil {
		return err
	}
	if as == kernel.Q4 && t.Type != Q4 || as == kernel.Q8 && t.Shape[0]%kernel.Block != 0 {
		return fmt.Errorf("%w: cannot convert a %v tensor with rows of %d elements to device type %d",
			ErrFormat, t.Type, t.Shape[0], as)
	}
	var out []byte
	var values []float32
	off := uint64(0)
	return f.Chunks(t, t.Type.size(1<<16), func(_ uint64, in []byte) error {
		switch {
		case as == t.Type.Device() && (t.Type == Q4 || t.Type == Q8):
			out = widenScales(out[:0], in, int(block.bytes))
		case as == kernel.Q8 && t.Type == Q4:
			out = q4ToQ8(out[:0], in)
		default:
			values = t.Type.floats(values[:0], in)
			out = encode(out[:0], values, as)
		}
		off += uint64(len(out))
		return emit(off-uint64(len(out)), out)
	})
}

// Chunks reads a tensor without converting it, and passes it to the callback in chunks of up to size bytes. The
// callback must not retain the slice that it receives.
func (f *File) Chunks(t Tensor, size uint64, emit func(off uint64, p []byte) error) error {
	r, p := io.NewSectionReader(f.r[t.Split], int64(t.Offset), int64(t.Size)), make([]byte, min(t.Size, size))
	for off := uint64(0); off < t.Size; off += size {
		p = p[:min(t.Size-off, size)]
		if _, err := io.ReadFull(r, p); err != nil {
			return err
		}
		if err := emit(off, p); err != nil {
			return err
		}
	}
	return nil
}

// Floats reads a tensor as float32 values.
func (f *File) Floats(t Tensor) ([]float32, error) {
	var all []float32
	err := f.Stream(t, kernel.F32, func(_ uint64, p []byte) error {
		all = F32.floats(all, p)
		return nil
	})
	return all, err
}

// widenScales copies quantized blocks of the given size in bytes, converting each block's scale from float16 to
// float32.
func widenScales(out, in []byte, size int) []byte {
	for ; len(in) > 0; in = in[size:] {
		out = append(appendScale(out, in), in[2:size]...)
	}
	return out
}

func appendScale(out, block []byte) []byte {
	return binary.LittleEndian.AppendUint32(out, math.Float32bits(kernel.Half(block)))
}

// q4ToQ8 converts Q4 blocks to Q8 blocks without loss.
func q4ToQ8(out, in []byte) []byte {
	for ; len(in) > 0; in = in[18:] {
		out = appendScale(out, in)
		for _, b := range in[2:18] {
			out = append(out, b&15-8)
		}
		for _, b := range in[2:18] {
			out = append(out, b>>4-8)
		}
	}
	return out
}

// encode appends the values to out as F32 or Q8. It rounds Q8 blocks in the same way as the quantize kernel.
func encode(out []byte, values []float32, as kernel.DType) []byte {
	if as == kernel.F32 {
		for _, v := range values {
			out = binary.LittleEndian.AppendUint32(out, math.Float32bits(v))
		}
		return out
	}
	for ; len(values) > 0; values = values[kernel.Block:] {
		absMax := float32(0)
		for _, v := range values[:kernel.Block] {
			absMax = max(absMax, float32(math.Abs(float64(v))))
		}
		scale := absMax / 127
		out = binary.LittleEndian.AppendUint32(out, math.Float32bits(scale))
		for _, v := range values[:kernel.Block] {
			if scale > 0 {
				v /= scale
			}
			out = append(out, byte(int8(math.RoundToEven(float64(v)))))
		}
	}
	return out
}

// floats appends the dequantized values of whole blocks of a supported type.
func (t Type) floats(out []float32, in []byte) []float32 {
	if c, ok := codebooks[t]; ok {
		return c.floats(out, in)
	}
	if t == F32 {
		for ; len(in) > 0; in = in[4:] {
			out = append(out, math.Float32frombits(binary.LittleEndian.Uint32(in)))
		}
		return out
	}
	as, at := kernelTypes[t], len(out)
	out = append(out, make([]float32, len(in)*as.Format().Elements/as.Format().Bytes)...)
	as.Expand(out[at:], in)
	return out
}
