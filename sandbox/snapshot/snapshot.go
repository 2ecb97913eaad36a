// Package snapshot serialises the state of a run between two steps of its module, so that the run can resume in
// another process. The state covers memory, globals, the clock, the RNG, files, descriptors, printed output and
// device buffers.
//
// A snapshot consists of a magic string, a length-prefixed CBOR State and the bulk contents that the State lists, in
// that order. All-zero pages take no space. Snapshots are untrusted: a Reader bounds what it allocates, and the code
// that restores a run validates the rest. Readers and Writers are not safe for concurrent use.
package snapshot

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/internal/varint"
	"idlemesh/sandbox/trace"
)

const magic = "idlemesh snapshot 1\n"

// MaxLines is the number of log lines that a snapshot can hold. No other list in its State may be longer.
const MaxLines = 1 << 18

// Max is the default limit on the size of a snapshot in bytes, and maxState bounds the size of its encoded State.
const (
	Max      = 1 << 30
	maxState = 32 << 20
)

// ErrFormat is returned for data that is not a valid snapshot, and never because its source has failed.
var ErrFormat = errors.New("not a snapshot")

// ErrFull is returned when a snapshot would exceed its limit.
var ErrFull = errors.New("the snapshot would be too large")

// A State describes a Wasm run that is paused between two calls of the module's step function. Large data, such as
// memory and file contents, is stored after the State in the snapshot.
type State struct {
	Ran     string   `cbor:"1,keyasint"` // versions of the software that can affect the run's results
	Module  [32]byte `cbor:"2,keyasint"` // SHA-256 hash of the Wasm module
	Fuel    uint64   `cbor:"3,keyasint"` // fuel (metered instruction cost) that the run has used so far
	Slept   int64    `cbor:"4,keyasint"` // total sleep time in nanoseconds
	Random  []byte   `cbor:"5,keyasint"`
	Globals []uint64 `cbor:"6,keyasint"` // values of the mutable globals
	// size of the linear memory in bytes; the memory contents are stored after the State
	Memory uint64 `cbor:"7,keyasint"`
	// Streams lists the outputs written so far, sorted by name. Their contents follow the State.
	Streams []Stream           `cbor:"8,keyasint,omitempty"`
	Log     []Line             `cbor:"9,keyasint,omitempty"`
	Full    bool               `cbor:"19,keyasint,omitempty"` // whether the run's log has reached its limit
	Metrics map[string]float64 `cbor:"10,keyasint,omitempty"`
	// Files lists the guest's writable files and directories, each directory before its entries. The file contents
	// are stored after the State in the snapshot.
	Files []File `cbor:"11,keyasint,omitempty"`
	Inode uint64 `cbor:"12,keyasint"` // last inode number assigned
	Open  []Open `cbor:"13,keyasint,omitempty"`
	// Cached lists the blocks of input files that were in the read cache. A resumed run reloads these blocks without
	// recording the reads again in its transcript (the log used for replay).
	Cached []Part `cbor:"14,keyasint,omitempty"`
	// Device is the state of the run's compute device, or nil if the run has not used one. The contents of writable
	// device buffers are stored after the State in the snapshot.
	Device *kernel.Held `cbor:"15,keyasint,omitempty"`
	// last compute device error, which the guest reads with last_error
	Refusal string `cbor:"16,keyasint,omitempty"`
	// error message for the resource limit that the guest exceeded most recently
	Short string `cbor:"17,keyasint,omitempty"`
	// memory size in bytes that the last failed memory.grow requested
	Asked uint64 `cbor:"18,keyasint,omitempty"`
	// Guest is non-zero if the snapshot holds a checkpoint that the module wrote itself, and gives the checkpoint's
	// size in bytes. Such a snapshot has no other contents, and its State holds only versions and usage.
	Guest uint64 `cbor:"20,keyasint,omitempty"`
	// Selected is the index of the current device of a run that has several.
	Selected uint32 `cbor:"21,keyasint,omitempty"`
	// Trace is set if the run is traced. Its events so far are one of the Streams.
	Trace *trace.State `cbor:"22,keyasint,omitempty"`
	// Scratch lists the device buffers that the module has marked as scratch. Their contents are stored as zeros.
	Scratch []kernel.Buffer `cbor:"23,keyasint,omitempty"`
	// Appended lists the ranges of device buffers that will complete output files.
	Appended []Appended `cbor:"24,keyasint,omitempty"`
	// Calls is the number of calls that a durable service has answered. Its last replies are the stream RepliesStream.
	Calls uint64 `cbor:"25,keyasint,omitempty"`
	// Replies is the HashReplies of that stream, through which a commitment covers it.
	Replies [32]byte `cbor:"26,keyasint,omitzero"`
}

// An Appended is a range of a device buffer that is appended to an output file when the run ends.
type Appended struct {
	Inode  uint64        `cbor:"1,keyasint"`
	Buffer kernel.Buffer `cbor:"2,keyasint"`
	Offset uint64        `cbor:"3,keyasint,omitempty"`
	Size   uint64        `cbor:"4,keyasint"`
}

// A Stream is an output that is appended to during the run.
type Stream struct {
	Name string `cbor:"1,keyasint"`
	Size uint64 `cbor:"2,keyasint"`
}

// A Line is one line of the run's log.
type Line struct {
	Level uint8  `cbor:"1,keyasint"`
	Text  string `cbor:"2,keyasint"`
}

// A File is a file or directory that the guest may modify.
type File struct {
	Inode uint64 `cbor:"1,keyasint"`
	// inode number of the parent directory; zero for an unlinked file, /out and /tmp
	Parent   uint64 `cbor:"2,keyasint,omitempty"`
	Name     string `cbor:"3,keyasint,omitempty"`
	Area     uint8  `cbor:"4,keyasint"` // quota that the file counts towards: 0 for /out, 1 for /tmp
	Dir      bool   `cbor:"5,keyasint,omitempty"`
	Size     uint64 `cbor:"6,keyasint,omitempty"`
	Accessed int64  `cbor:"7,keyasint"` // last access time, in Unix nanoseconds
	Changed  int64  `cbor:"8,keyasint"` // last modification time, in Unix nanoseconds
}

// An Open is an open descriptor of a stream, file or directory.
type Open struct {
	FD       uint32 `cbor:"1,keyasint"`
	Inode    uint64 `cbor:"2,keyasint"`
	Path     string `cbor:"3,keyasint"` // always empty; the encoding keeps it, because commitments cover it
	Position int64  `cbor:"4,keyasint,omitempty"`
	Append   bool   `cbor:"5,keyasint,omitempty"`
	Reads    bool   `cbor:"6,keyasint,omitempty"`
	Writes   bool   `cbor:"7,keyasint,omitempty"`
	// Preopen is nonzero for a descriptor that is open when the guest starts: 1 is stdin, 2 is stdout, 3 is stderr
	// and 4 is the root directory.
	Preopen  uint8  `cbor:"8,keyasint,omitempty"`
	Flags    uint16 `cbor:"9,keyasint,omitempty"`  // WASI's fdflags
	Dropped  uint64 `cbor:"10,keyasint,omitempty"` // WASI rights that the guest dropped
	Withheld uint64 `cbor:"11,keyasint,omitempty"` // inheritable WASI rights that the guest dropped
	Listing  string `cbor:"12,keyasint,omitempty"` // slash-separated entries of a directory that is being read
}

// A Part identifies one cached block of an input file, by the file's blob and the block's byte offset.
type Part struct {
	Blob string `cbor:"1,keyasint"`
	At   int64  `cbor:"2,keyasint"`
}

// A Writer writes one snapshot. It is not safe for concurrent use.
type Writer struct {
	w    *bufio.Writer
	left uint64 // bytes that may still be written before the snapshot reaches its size limit
	buf  []byte
}

const buffered = 256 << 10

// NewWriter writes the magic string and s to w, and returns a Writer for the contents.
func NewWriter(w io.Writer, s State) (*Writer, error) { return NewLimitedWriter(w, s, Max) }

// NewLimitedWriter is like NewWriter, with a limit in bytes in place of Max.
func NewLimitedWriter(w io.Writer, s State, limit uint64) (*Writer, error) {
	b, err := cbor.Marshal(s)
	if err != nil {
		return nil, fmt.Errorf("snapshot: %w", err)
	}
	if len(b) > maxState {
		return nil, ErrFull
	}
	x := &Writer{w: bufio.NewWriterSize(w, buffered), left: limit}
	return x, x.put(binary.AppendUvarint([]byte(magic), uint64(len(b))), b)
}

func (w *Writer) put(parts ...[]byte) error {
	for _, p := range parts {
		if uint64(len(p)) > w.left {
			return ErrFull
		}
		w.left -= uint64(len(p))
		if _, err := w.w.Write(p); err != nil {
			return fmt.Errorf("snapshot: %w", err)
		}
	}
	return nil
}

// Snapshots omit all-zero memory in blocks of this many bytes.
const page = 4 << 10

var zeros [page]byte

// zeroPrefix returns the length in bytes of the all-zero pages at the start of p.
func zeroPrefix(p []byte) (n int) {
	for n < len(p) {
		m := min(page, len(p)-n)
		if !bytes.Equal(p[n:n+m], zeros[:m]) {
			break
		}
		n += m
	}
	return n
}

// Write appends contents to the snapshot. Each Write must later be matched by a Read call of the same size.
func (w *Writer) Write(p []byte) (int, error) {
	n := len(p)
	for len(p) > 0 {
		empty := zeroPrefix(p)
		full := empty
		for full < len(p) && zeroPrefix(p[full:min(full+page, len(p))]) == 0 {
			full = min(full+page, len(p))
		}
		w.buf = binary.AppendUvarint(binary.AppendUvarint(w.buf[:0], uint64(empty)), uint64(full-empty))
		if err := w.put(w.buf, p[empty:full]); err != nil {
			return 0, err
		}
		p = p[full:]
	}
	return n, nil
}

// wipe zeroes p. It skips pages that are already zero, because writing to an untouched page would make the OS
// allocate it.
func wipe(p []byte) {
	for len(p) > 0 {
		n := zeroPrefix(p)
		m := min(n+page, len(p))
		clear(p[n:m])
		p = p[m:]
	}
}

// Flush writes buffered data to the underlying writer.
func (w *Writer) Flush() error { return w.w.Flush() }

// A Reader reads an untrusted snapshot. It is not safe for concurrent use.
type Reader struct {
	r      *bufio.Reader
	source *countingReader
}

// A countingReader tracks its offset in a snapshot.
type countingReader struct {
	io.Reader
	offset int64
}

// Read implements io.Reader.
func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	c.offset += int64(n)
	return n, err
}

func newReader(r io.Reader, offset int64) *Reader {
	source := &countingReader{r, offset}
	return &Reader{r: bufio.NewReaderSize(source, buffered), source: source}
}

// Offset returns the position in the snapshot of the next block of contents.
func (r *Reader) Offset() int64 { return r.source.offset - int64(r.r.Buffered()) }

// ContentsAt returns a Reader for the contents from a position that Reader.Offset has returned.
func ContentsAt(snapshot *io.SectionReader, offset int64) *Reader {
	return newReader(io.NewSectionReader(snapshot, offset, snapshot.Size()-offset), offset)
}

// NewReader reads the State from r and returns a Reader for the contents.
func NewReader(r io.Reader) (*Reader, State, error) {
	x, s := newReader(r, 0), State{}
	start, err := io.ReadAll(io.LimitReader(x.r, int64(len(magic))))
	if err != nil {
		return nil, s, readError(err)
	}
	if string(start) != magic {
		return nil, s, fmt.Errorf("%w: missing magic string %q", ErrFormat, magic[:len(magic)-1])
	}
	n, err := varint.Read(x.r)
	if err != nil {
		return nil, s, readError(err)
	}
	if n > maxState {
		return nil, s, fmt.Errorf("%w: invalid state size %d", ErrFormat, n)
	}
	// ReadAll allocates only for data that is present, so a false length wastes no memory.
	b, err := io.ReadAll(io.LimitReader(x.r, int64(n)))
	if err != nil || uint64(len(b)) < n {
		return nil, s, readError(err)
	}
	if err := strict.Unmarshal(b, &s); err != nil {
		return nil, s, fmt.Errorf("%w: state: %w", ErrFormat, err)
	}
	return x, s, nil
}

var strict = func() cbor.DecMode {
	m, err := cbor.DecOptions{DupMapKey: cbor.DupMapKeyEnforcedAPF, ExtraReturnErrors: cbor.ExtraDecErrorUnknownField,
		IndefLength: cbor.IndefLengthForbidden, TagsMd: cbor.TagsForbidden, MaxNestedLevels: 8,
		MaxArrayElements: MaxLines}.DecMode()
	if err != nil {
		panic(err)
	}
	return m
}()

// Read fills p with the next block of contents. Each Read corresponds to one Write call on the Writer, and must use
// the same length. Read reports whether any of the data was non-zero.
func (r *Reader) Read(p []byte) (nonZero bool, err error) {
	for len(p) > 0 {
		empty, err := varint.Read(r.r)
		if err != nil {
			return nonZero, readError(err)
		}
		full, err := varint.Read(r.r)
		if err != nil {
			return nonZero, readError(err)
		}
		if left := uint64(len(p)); empty > left || full > left-empty || empty+full == 0 {
			return nonZero, fmt.Errorf("%w: invalid run of %d data bytes and %d zero bytes, with %d bytes of memory left",
				ErrFormat, full, empty, left)
		}
		wipe(p[:empty])
		if _, err := io.ReadFull(r.r, p[empty:empty+full]); err != nil {
			return nonZero, readError(err)
		}
		nonZero, p = nonZero || full > 0, p[empty+full:]
	}
	return nonZero, nil
}

// End returns an error if the snapshot has unread data.
func (r *Reader) End() error {
	switch _, err := r.r.ReadByte(); {
	case err == nil:
		return fmt.Errorf("%w: trailing data", ErrFormat)
	case errors.Is(err, io.EOF):
		return nil
	default:
		return readError(err)
	}
}

// readError explains a read that failed or came short. It returns ErrFormat unless the source itself has failed.
func readError(err error) error {
	if errors.Is(err, varint.ErrOverflow) {
		return fmt.Errorf("%w: %w", ErrFormat, err)
	}
	if err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: truncated data", ErrFormat)
	}
	return fmt.Errorf("snapshot: %w", err)
}
