package modeltest

import (
	"bytes"
	_ "embed"
	"fmt"
	"io"
	"io/fs"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
)

//go:embed testdata/pipelines.zip
var pipelines []byte

// Files holds the files of a repository by name.
type Files map[string][]byte

// Pipeline returns the files that transformers saved for a tiny random encoder or Whisper model. The script
// testdata/pipelines.py lists their names, and what expected.json holds.
func Pipeline(t testing.TB, name string) Files {
	t.Helper()
	return unzip(t, pipelines, name)
}

// Open returns a file whose Path is its name.
func (f Files) Open(name string) (onnx.File, error) {
	b, ok := f[name]
	if !ok {
		return onnx.File{}, fmt.Errorf("%s: %w", name, fs.ErrNotExist)
	}
	return onnx.File{SectionReader: io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b))), Path: name}, nil
}

// A FilesDevice is a CPU device whose inputs are the files of a repository.
type FilesDevice struct {
	*device.Session
	files Files
}

// Device opens a device that is closed when the test ends.
func (f Files) Device(t testing.TB) FilesDevice { return FilesDevice{NewDevice(t, nil).Session, f} }

// FromInput returns a buffer with size bytes of a file, starting at off.
func (d FilesDevice) FromInput(path string, off, size uint64) (kernel.Buffer, error) {
	return d.Load(fmt.Sprint(path, "@", off), size, func(at uint64, p []byte) error {
		copy(p, d.files[path][off+at:])
		return nil
	})
}

// Free releases a buffer, and ignores errors as guest.Device does.
func (d FilesDevice) Free(b kernel.Buffer) { _ = d.Session.Free(b) }
