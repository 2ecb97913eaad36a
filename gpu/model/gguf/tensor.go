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

// A Type says how a tensor's elements lie in the file.
type Type uint32

// Types that can be read here. Package kernel knows their blocks.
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
	F32: kernel.F32, F16: kernel.F16, BF16: kernel.BF16, Q4: kernel.Q40, Q41: kernel.Q41, Q50: kernel.Q50, Q51: kernel.Q51, Q8: kernel.Q80,
	Q2K: kernel.Q2K, Q3K: kernel.Q3K, Q4K: kernel.Q4K, Q5K: kernel.Q5K, Q6K: kernel.Q6K, IQ4NL: kernel.IQ4NL, IQ4XS: kernel.IQ4XS,
}

// otherNames are of the types that have no kernel.Format.
var otherNames = map[Type]string{
	F32: "F32", 9: "Q8_1", 15: "Q8_K", 16: "IQ2_XXS", 17: "IQ2_XS", 18: "IQ3_XXS", 19: "IQ1_S", 21: "IQ3_S", 22: "IQ2_S",
	24: "I8", 25: "I16", 26: "I32", 27: "I64", 28: "F64", 29: "IQ1_M", 34: "TQ1_0", 35: "TQ2_0", 39: "MXFP4", 40: "NVFP4", 41: "Q1_0", 42: "Q2_0", 43: "F8_E4M3",
}

// Types lists those that can be read.
func Types() []Type { return slices.Sorted(maps.Keys(kernelTypes)) }

func (t Type) String() string {
	return cmp.Or(kernelTypes[t].Format().Name, otherNames[t], fmt.Sprint(uint32(t)))
}

// Kernel returns the type by which kernels read a tensor as it lies.
func (t Type) Kernel() (kernel.DType, error) {
	as, ok := kernelTypes[t]
	if !ok {
		return 0, fmt.Errorf("%w: its type is %v, want one of %v", ErrFormat, t, Types())
	}
	return as, nil
}

// A form is the size of a block.
type form struct{ elements, bytes uint64 }

func (t Type) form() (form, error) {
	as, err := t.Kernel()
	switch f := as.Format(); {
	case as == kernel.F32:
		return form{1, 4}, err
	case f.Group == 0:
		return form{1, 2}, nil
	default:
		return form{uint64(f.Elements), uint64(f.Bytes)}, nil
	}
}

// Device returns the nearest of the types that Stream converts to.
func (t Type) Device() kernel.DType {
	switch t {
	case Q4:
		return kernel.Q4
	case Q8, Q6K:
		return kernel.Q8
	}
	return kernel.F32
}

// Stream reads a tensor and hands it on piece by piece, as a device has elements of that type:
// F32, Q8, or Q4 where the tensor is of Q4 too. emit must not keep p.
func (f *File) Stream(t Tensor, as kernel.DType, emit func(off uint64, p []byte) error) error {
	form, err := t.Type.form()
	if err != nil {
		return err
	}
	if as == kernel.Q4 && t.Type != Q4 || as == kernel.Q8 && t.Shape[0]%kernel.Block != 0 {
		return fmt.Errorf("%w: a tensor of type %v and rows of %d does not fit blocks of type %d", ErrFormat, t.Type, t.Shape[0], as)
	}
	r := io.NewSectionReader(f.r[t.Split], int64(t.Offset), int64(t.Size))
	in := make([]byte, min(t.Size, 256/form.elements*form.bytes<<8)) // up to 65,536 elements
	var out []byte
	var numbers []float32
	off := uint64(0)
	for left := t.Size; left > 0; left -= uint64(len(in)) {
		in = in[:min(left, uint64(len(in)))]
		if _, err := io.ReadFull(r, in); err != nil {
			return err
		}
		switch {
		case as == t.Type.Device() && (t.Type == Q4 || t.Type == Q8):
			out = widen(out[:0], in, int(form.bytes))
		case as == kernel.Q8 && t.Type == Q4:
			out = unfold(out[:0], in)
		default:
			numbers = t.Type.floats(numbers[:0], in)
			out = pack(out[:0], numbers, as)
		}
		if err := emit(off, out); err != nil {
			return err
		}
		off += uint64(len(out))
	}
	return nil
}

// Floats reads a tensor's numbers.
func (f *File) Floats(t Tensor) ([]float32, error) {
	var all []float32
	err := f.Stream(t, kernel.F32, func(_ uint64, p []byte) error {
		all = F32.floats(all, p)
		return nil
	})
	return all, err
}

// widen turns the scale of each block, of size bytes, from 2 to 4 bytes: the rest lies alike.
func widen(out, in []byte, size int) []byte {
	for ; len(in) > 0; in = in[size:] {
		out = append(scale(out, in), in[2:size]...)
	}
	return out
}

func scale(out, block []byte) []byte {
	return binary.LittleEndian.AppendUint32(out, math.Float32bits(kernel.Half(block)))
}

// unfold turns blocks of Q4 to blocks of Q8 that stand for the same numbers.
func unfold(out, in []byte) []byte {
	for ; len(in) > 0; in = in[18:] {
		out = scale(out, in)
		for _, b := range in[2:18] {
			out = append(out, b&15-8)
		}
		for _, b := range in[2:18] {
			out = append(out, b>>4-8)
		}
	}
	return out
}

// pack writes numbers as a device has them. Blocks are rounded as the kernel quantize does.
func pack(out []byte, numbers []float32, as kernel.DType) []byte {
	if as == kernel.F32 {
		for _, v := range numbers {
			out = binary.LittleEndian.AppendUint32(out, math.Float32bits(v))
		}
		return out
	}
	for ; len(numbers) > 0; numbers = numbers[kernel.Block:] {
		most := float32(0)
		for _, v := range numbers[:kernel.Block] {
			most = max(most, float32(math.Abs(float64(v))))
		}
		unit := most / 127
		out = binary.LittleEndian.AppendUint32(out, math.Float32bits(unit))
		for _, v := range numbers[:kernel.Block] {
			if unit > 0 {
				v /= unit
			}
			out = append(out, byte(int8(math.RoundToEven(float64(v)))))
		}
	}
	return out
}

// floats appends the numbers that whole blocks of a known type stand for.
func (t Type) floats(out []float32, in []byte) []float32 {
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
