package array

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unsafe"

	"idlemesh/gpu/array/internal/npz"
	"idlemesh/gpu/internal/runner/abort"
	host "idlemesh/gpu/internal/runner/array"
	"idlemesh/gpu/internal/runner/npy"
)

// An npySource is a .npy file, which may be a member of an archive.
type npySource struct {
	path     string
	header   npy.Header
	contents io.ReaderAt
	offset   int64  // position of the first element in contents
	run      runner // is nil unless wide types are kept

	// input names the task's input that holds the contents uncompressed, from inputOffset on. It may be empty.
	input       string
	inputOffset int64
	// verify aborts if the contents do not match their checksum. It is nil if they have none.
	verify func()
}

func openNPY(file *os.File, contents *io.SectionReader, run runner) *npySource {
	s := &npySource{path: file.Name(), contents: contents, run: run}
	s.header, s.offset = npy.ReadLarge(contents)
	if name, isInput := strings.CutPrefix(filepath.Clean(s.path), "/in/"); isInput && inSandbox {
		s.input = name
	}
	return s
}

func openMember(file *os.File, member *npz.Member, run runner) *npySource {
	s := openNPY(file, member.Contents, run)
	s.inputOffset = member.Offset
	s.verify = member.Verify
	if member.IsCompressed {
		s.input = ""
	}
	return s
}

func (s *npySource) shape() []int { return s.header.Shape }

func (s *npySource) readAll() *Array {
	if err := abort.Catch(func() { count(s.shape()) }); err != nil {
		abort.Errorf("%w; read a range of rows with LoadRows", err)
	}
	a := s.read(s.shape(), s.offset)
	if s.verify != nil {
		s.verify()
	}
	return a
}

func (s *npySource) readRows(start, n int) *Array {
	shape := replaced(s.shape(), 0, n)
	size := int64(s.header.ElementSize())
	if !s.header.ColumnMajor {
		return s.read(shape, s.offset+int64(start)*int64(count(shape[1:]))*size)
	}
	part := *s
	part.input = ""
	part.contents = stridedReader{s.contents, s.offset + int64(start)*size, int64(n) * size, int64(s.shape()[0]) * size}
	return part.read(shape, 0)
}

// A stridedReader joins runs of bytes that begin a stride apart, such as a range of rows in each column of a file.
type stridedReader struct {
	from                  io.ReaderAt
	start, length, stride int64
}

func (r stridedReader) ReadAt(data []byte, offset int64) (n int, err error) {
	for n < len(data) && err == nil {
		position := offset + int64(n)
		run, within := position/r.length, position%r.length
		var read int
		read, err = r.from.ReadAt(data[n:min(len(data), n+int(r.length-within))], r.start+run*r.stride+within)
		n += read
	}
	return n, err
}

// read returns the array of a shape whose elements begin at an offset.
func (s *npySource) read(shape []int, offset int64) *Array {
	header := s.header
	if t := DType(slices.Index(fileTypes(), header.Type)); s.run != nil && t.isWide() {
		return s.arrange(s.readWide(t, count(shape), offset), shape)
	}
	if header.Type == host.Float64 {
		noticeAbout(s.path, "holds float64, which is rounded to float32")
	}
	a := s.readNumbers(offset, count(shape)*header.ElementSize()/header.Type.Size())
	switch {
	case header.Type == host.Bool:
		a = a.as(Bool)
	case header.Type == host.Int32:
		a = a.from(from32Bits)
	case header.Type == host.Int64 || header.Type == host.Uint64:
		a = a.from(from64BitFile)
	case header.Complex:
		a = a.fromPairs()
	}
	return s.arrange(a, shape)
}

// arrange gives a shape to a vector in the file's order.
func (s *npySource) arrange(a *Array, shape []int) *Array {
	if s.header.ColumnMajor {
		reversed := slices.Clone(shape)
		slices.Reverse(reversed)
		return a.Reshape(reversed...).T()
	}
	return a.Reshape(shape...)
}

// fileTypes returns the type in which a file holds each DType.
func fileTypes() []host.Type {
	return []host.Type{
		Bool: host.Bool, Int32: host.Int32, Float32: host.Float32, Complex64: host.Float32,
		Uint32: host.Uint32, Int64: host.Int64, Uint64: host.Uint64, Float64: host.Float64,
	}
}

// readWide returns the n numbers at an offset as a vector of the wide type t. It aborts for complex numbers.
func (s *npySource) readWide(t DType, n int, offset int64) *Array {
	if s.header.Complex {
		abort.Errorf("no array holds complex128; use Load, which rounds it, or save a.view('f8')")
	}
	size := t.wideSize()
	if s.input != "" && !s.header.BigEndian && n >= transferLen {
		words := graph().Input(s.input, s.inputOffset+offset, []int{n * size / wordSize}).AsWords()
		return wideArray(t, words, []int{n}, s.run)
	}
	buffer := make([]byte, min(n, transferLen)*size)
	return uploadWide(t, []int{n}, s.run, func(start, end int) []byte {
		return s.fill(buffer[:(end-start)*size], offset+int64(start*size))
	})
}

// readNumbers returns the n numbers at an offset as a vector.
func (s *npySource) readNumbers(offset int64, n int) *Array {
	header := s.header
	if s.input != "" && header.Type == host.Float32 && !header.BigEndian && n >= transferLen {
		return floats(graph().Input(s.input, s.inputOffset+offset, []int{n}))
	}
	size := header.Type.Size()
	buffer := reinterpret[byte](make([]uint64, min(n, transferLen)+1)) // The words align it for every type.
	return upload(n, func(start, end int) any {
		data := s.fill(buffer[:(end-start)*size], offset+int64(start*size))
		return decode(header.Type, data)
	})
}

// fill reads the numbers at an offset into data in little-endian order, and returns it.
func (s *npySource) fill(data []byte, offset int64) []byte {
	if n, err := s.contents.ReadAt(data, offset); n < len(data) {
		abort.On(err)
	}
	if s.header.BigEndian {
		for number := range slices.Chunk(data, s.header.Type.Size()) {
			slices.Reverse(number)
		}
	}
	return data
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
		return reinterpret[byte](a.readWide[uint32](start, len(buffer)))
	case Int64, Uint64, Float64:
		return reinterpret[byte](a.readWide[uint64](start, len(buffer)))
	}
	a.tensor().Read(start, buffer)
	noticeInfinities(buffer)
	return reinterpret[byte](buffer)
}
