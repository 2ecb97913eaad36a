package array

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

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
	offset   int64 // position of the first element in contents

	// input names the task's input that holds the contents uncompressed, from inputOffset on. It may be empty.
	input       string
	inputOffset int64
	// verify aborts if the contents do not match their checksum. It is nil if they have none.
	verify func()
}

func openNPY(file *os.File, contents *io.SectionReader) *npySource {
	s := &npySource{path: file.Name(), contents: contents}
	s.header, s.offset = npy.ReadLarge(contents)
	if name, isInput := strings.CutPrefix(filepath.Clean(s.path), "/in/"); isInput && inSandbox {
		s.input = name
	}
	return s
}

func openMember(file *os.File, member *npz.Member) *npySource {
	s := openNPY(file, member.Contents)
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
	a := s.readElements(count(shape), offset)
	if a.dtype == Bool { // A file may hold other bytes than 0 and 1.
		a = newArray(Uint8, a.re).as(Bool)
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

// dtype returns the type of the file's array, and whether the file holds the elements of that type.
func (s *npySource) dtype() (t DType, isSame bool) {
	for t := range DType(len(dtypes)) {
		if dtypes[t].file == s.header.Type && (t.kind() == complexKind) == s.header.Complex {
			return t, true
		}
	}
	return Float32, false
}

// readElements returns the n elements at an offset as a vector.
func (s *npySource) readElements(n int, offset int64) *Array {
	t, isSame := s.dtype()
	size := n * s.header.ElementSize()
	if s.input != "" && isSame && !s.header.BigEndian && size >= transferSize && size%wordSize == 0 {
		return fromElements(t, graph().Input(t.storage(), s.input, s.inputOffset+offset, n*t.parts()))
	}
	buffer := make([]byte, min(size, transferSize))
	return upload(t, n, func(start, end int) []byte {
		if isSame {
			return s.fill(buffer[:end-start], offset+int64(start))
		}
		halves := s.fill(buffer[:(end-start)/2], offset+int64(start/2))
		return reinterpret[byte](host.Decode(s.header.Type, []int{len(halves) / 2}, halves).F)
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
		_, err = file.Write(npy.Header{Type: dtypes[a.dtype].file, Shape: a.shape(), Complex: !a.isReal()}.Bytes())
		abort.On(err)
		for start := 0; start < a.Size(); start += savedLen {
			_, err = file.Write(a.readBytes(start, min(savedLen, a.Size()-start)))
			abort.On(err)
		}
		abort.On(file.Close())
	})
}

// savedLen is the number of elements that Save reads from the device at a time.
const savedLen = 1 << 16
