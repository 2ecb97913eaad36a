package tensor

import (
	"fmt"
	"slices"
	"strings"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
)

// An InputDevice can load a buffer directly from a job input.
type InputDevice interface {
	kernel.Device
	FromInput(path string, off, size uint64) (kernel.Buffer, error)
}

// A Loader puts the tensors of a model file on a device, in their stored types. After the first error it loads
// nothing more, so callers check Err once.
type Loader struct {
	Device InputDevice // nil means that tensors are only checked
	File   *gguf.File
	// Parts lists the job inputs that hold the file, indexed by gguf.Tensor.Split.
	Parts []Part
	Err   error
}

// A Part is one file of a model. It is loaded as a single buffer when the first of its tensors is needed.
type Part struct {
	Path   string
	Size   uint64
	buffer kernel.Buffer
}

// Has reports whether the file has the named tensor.
func (ld *Loader) Has(name string) bool {
	_, ok := ld.File.Tensors[name]
	return ok
}

// Load returns the tensor with the given GGUF shape, innermost dimension first. Its outer dimensions become rows.
// Kernels read most tensors in place. A tensor is copied if it is reordered or misaligned in the file, and converted
// to float32 if it is a vector or a bias, or if its rows are not whole blocks.
func (ld *Loader) Load(name string, shape ...int) Tensor {
	t, ok := ld.File.Tensors[name]
	if ld.Err != nil {
		return Tensor{Rows: 1, Cols: shape[0]}
	}
	x := Tensor{Rows: int(t.Elements()) / shape[0], Cols: shape[0]}
	dtype, err := t.Type.Kernel()
	switch {
	case !ok || !slices.EqualFunc(t.Shape, shape, func(a uint64, b int) bool { return a == uint64(b) }):
		ld.Err = fmt.Errorf("%w: tensor %s has shape %d, want %d", gguf.ErrFormat, name, t.Shape, shape)
	case ld.Device == nil && t.Type.NeedsConversion():
	case err != nil:
		ld.Err = fmt.Errorf("tensor %s: %w", name, err)
	case ld.Device == nil:
	case dtype != kernel.F32 && (len(shape) == 1 || strings.HasSuffix(name, ".bias") || shape[0]%kernel.Block != 0):
		if x.Buffer, ld.Err = ld.Device.Alloc(4 * t.Elements()); ld.Err == nil {
			ld.Err = ld.File.Stream(t, kernel.F32, ld.writer(x.Buffer))
		}
	case t.Apart || t.Offset%4 != 0 || t.Offset+t.Size > ld.Parts[t.Split].Size&^3:
		if x.Buffer, ld.Err = ld.Device.Alloc((t.Size + 3) &^ 3); ld.Err == nil {
			x.Type, ld.Err = dtype, ld.File.Chunks(t, 1<<18, ld.writer(x.Buffer))
		}
	default:
		part := &ld.Parts[t.Split]
		if part.buffer == 0 {
			part.buffer, ld.Err = ld.Device.FromInput(part.Path, 0, part.Size)
		}
		x.Operand = kernel.Operand{Buffer: part.buffer, Type: dtype, Offset: t.Offset}
	}
	return x
}

// LoadTransposed is like Load for a small matrix, whose innermost dimension becomes the rows of a float32 tensor.
func (ld *Loader) LoadTransposed(name string, rows, cols int) Tensor {
	check := Loader{File: ld.File, Err: ld.Err}
	check.Load(name, rows, cols)
	if ld.Err = check.Err; ld.Err != nil || ld.Device == nil {
		return Tensor{Rows: rows, Cols: cols}
	}
	stored, err := ld.File.Floats(ld.File.Tensors[name])
	values, alloc := make([]float32, rows*cols), Allocator{ld.Device, err}
	for i, v := range stored {
		values[i%rows*cols+i/rows] = v
	}
	x := alloc.Vector(values).Reshape(cols)
	ld.Err = alloc.Err
	return x
}

// Optional is like Load, but returns the zero Tensor if the file does not have the named tensor.
func (ld *Loader) Optional(name string, shape ...int) Tensor {
	if !ld.Has(name) {
		return Tensor{}
	}
	return ld.Load(name, shape...)
}

// writer returns a callback that writes chunks to a buffer, padded to whole words.
func (ld *Loader) writer(b kernel.Buffer) func(off uint64, p []byte) error {
	return func(off uint64, p []byte) error {
		return ld.Device.Write(b, off, append(p, make([]byte, -len(p)&3)...))
	}
}
