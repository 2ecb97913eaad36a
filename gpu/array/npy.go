package array

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"unsafe"

	"idlemesh/gpu/internal/runner/abort"
	host "idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/npy"
)

const inSandbox = runtime.GOOS == "wasip1"

// Load reads a file that numpy.save has written, with booleans or numbers of any width. Integers must fit in int32.
// Floats of 64 bits are rounded to 32, with a notice on standard error. A float32 file under /in goes straight to the
// device.
//
// With an error, Load returns a failed array, so one check at the end of a computation covers it too.
func Load(path string) (*Array, error) { return load(path, false) }

// LoadExact is like Load, except that a file of uint32, int64, uint64 or float64 gives an array of that type, for
// [Map]. It fails for complex128.
func LoadExact(path string) (*Array, error) { return load(path, true) }

func load(path string, isExact bool) (*Array, error) {
	a := try(func() (a *Array) {
		file, err := os.Open(path)
		if inSandbox && errors.Is(err, fs.ErrNotExist) {
			inputs, _ := filepath.Glob("/in/*")
			abort.Errorf("%w; the job has %v, and submit --input NAME=FILE adds /in/NAME", err, inputs)
		}
		abort.On(err)
		defer file.Close()
		if err := abort.Catch(func() { a = readNPY(file, isExact) }); err != nil {
			abort.Errorf("%s: %w", path, err)
		}
		return a
	})
	return a, a.Err()
}

func readNPY(file *os.File, isExact bool) *Array {
	stat, err := file.Stat()
	abort.On(err)
	if stat.IsDir() {
		abort.Errorf("this is a directory; name a .npy file in it")
	}
	header, offset := npy.Read(io.NewSectionReader(file, 0, stat.Size()))
	if t := DType(slices.Index(fileTypes(), header.Type)); isExact && t.isWide() {
		return readWideFile(file, header, offset, t)
	}
	if header.Type == host.Float64 {
		fmt.Fprintf(os.Stderr, "array: %s holds float64, which is rounded to float32\n", file.Name())
	}
	a := readNumbers(file, header, offset, int(stat.Size()-offset)/header.Type.Size())
	switch {
	case header.Type == host.Bool:
		a = a.as(Bool)
	case header.Complex:
		a = a.fromPairs()
	}
	if header.ColumnMajor {
		slices.Reverse(header.Shape)
		return a.Reshape(header.Shape...).T()
	}
	return a.Reshape(header.Shape...)
}

// fileTypes returns the type in which a file holds each DType.
func fileTypes() []host.Type {
	return []host.Type{
		Bool: host.Bool, Int32: host.Int32, Float32: host.Float32, Complex64: host.Float32,
		Uint32: host.Uint32, Int64: host.Int64, Uint64: host.Uint64, Float64: host.Float64,
	}
}

func readWideFile(file *os.File, header npy.Header, offset int64, t DType) *Array {
	if header.Complex || header.BigEndian || header.ColumnMajor && len(header.Shape) > 1 {
		abort.Errorf("an array of %v must be real, little-endian and row-major; save np.ascontiguousarray(a, '<%c%d'), "+
			"or a.view('f8') if it is complex", t, t.String()[0], t.wideSize())
	}
	n, size := count(header.Shape), t.wideSize()
	if name, isInput := strings.CutPrefix(filepath.Clean(file.Name()), "/in/"); isInput && inSandbox && n >= transferLen {
		return wideArray(t, graph().Input(name, offset, []int{n * size / wordSize}).AsWords(), header.Shape)
	}
	buffer := make([]byte, min(n, transferLen)*size)
	return uploadWide(t, header.Shape, func(start, end int) []byte {
		data := buffer[:(end-start)*size]
		_, err := file.ReadAt(data, offset+int64(start*size))
		abort.On(err)
		return data
	})
}

// readNumbers returns the n numbers at an offset of a file as a vector.
func readNumbers(file *os.File, header npy.Header, offset int64, n int) *Array {
	name, isInput := strings.CutPrefix(filepath.Clean(file.Name()), "/in/")
	if isInput && inSandbox && header.Type == host.Float32 && !header.BigEndian && n >= transferLen {
		return floats(graph().Input(name, offset, []int{n}))
	}
	size := header.Type.Size()
	buffer := reinterpret[byte](make([]uint64, min(n, transferLen)+1)) // The words align it for every type.
	return upload(n, func(start, end int) any {
		data := buffer[:(end-start)*size]
		_, err := file.ReadAt(data, offset+int64(start*size))
		abort.On(err)
		if header.BigEndian {
			for number := range slices.Chunk(data, size) {
				slices.Reverse(number)
			}
		}
		return decode(header.Type, data)
	})
}

// decode returns little-endian data as a slice that a converter takes.
func decode(t host.Type, data []byte) any {
	switch t {
	case host.Bool, host.Uint8:
		return data
	case host.Int32:
		return reinterpret[int32](data)
	case host.Int64:
		return reinterpret[int64](data)
	case host.Uint64:
		return reinterpret[uint64](data)
	case host.Float32:
		return reinterpret[float32](data)
	case host.Float64:
		return reinterpret[float64](data)
	}
	decoded := host.Decode(t, []int{len(data) / t.Size()}, data)
	if t.IsFloat() {
		return decoded.F
	}
	return decoded.I
}

// reinterpret returns the memory of a slice as one of another type.
func reinterpret[To, From any](slice []From) []To {
	var to To
	var from From
	n := uintptr(len(slice)) * unsafe.Sizeof(from) / unsafe.Sizeof(to)
	return unsafe.Slice((*To)(unsafe.Pointer(unsafe.SliceData(slice))), n)
}

// Save writes a file that numpy.load reads. It returns the first error of the operations that have led to a, and then
// creates no file.
func (a *Array) Save(path string) error {
	return catch(func() {
		abort.On(Eval(a))
		file, err := os.Create(path)
		if inSandbox && errors.Is(err, syscall.EROFS) {
			abort.Errorf("%w; a job's outputs go under /out", err)
		}
		abort.On(err)
		defer file.Close()
		_, err = file.Write(npy.Header{Type: fileTypes()[a.dtype], Shape: a.shape(), Complex: !a.isReal()}.Bytes())
		abort.On(err)
		buffer := make([]float32, min(a.Size(), savedLen))
		for start := 0; start < a.Size(); start += savedLen {
			_, err = file.Write(a.readBytes(start, buffer[:min(savedLen, a.Size()-start)]))
			abort.On(err)
		}
		abort.On(file.Close())
	})
}

// savedLen is the number of elements that Save reads from the device at a time.
const savedLen = 1 << 18

// readBytes returns as many elements as the buffer holds, in the form that a file has them.
func (a *Array) readBytes(start int, buffer []float32) []byte {
	switch a.dtype {
	case Bool:
		return reinterpret[byte](a.readBooleans(start, len(buffer)))
	case Int32:
		return reinterpret[byte](a.readIntegers(start, len(buffer)))
	case Complex64:
		return reinterpret[byte](a.readComplex(start, len(buffer)))
	case Uint32:
		return reinterpret[byte](readWide[uint32](a, start, len(buffer)))
	case Int64, Uint64, Float64:
		return reinterpret[byte](readWide[uint64](a, start, len(buffer)))
	}
	a.tensor().Read(start, buffer)
	return reinterpret[byte](buffer)
}
