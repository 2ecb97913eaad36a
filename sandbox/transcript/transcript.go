// Package transcript records the external inputs of a run: input bytes and device results, each with a hash of the
// request and the fuel used so far, followed by the run's outcome. Everything else in a run is determined by its
// module and Spec. A run can therefore be replayed from its transcript without inputs or a device, and must then make
// the same requests, use the same fuel and produce the same outputs. Input bytes are stored inline so that a much
// later replay needs no other blob.
//
// A transcript consists of a magic string, a length-prefixed CBOR Header and Events. Its encoding is canonical. Its
// root is its BLAKE3 hash, which the code that stores it computes. Readers and Writers are not safe for concurrent
// use.
package transcript

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/fxamacker/cbor/v2"
)

const magic = "idlemesh transcript 1\n"

// Max bounds the size of a transcript in bytes. maxHeader bounds its header and maxErr each error message.
const (
	Max       = 256 << 20
	maxHeader = 32 << 20
	maxErr    = 4 << 10
)

// ErrFormat is returned for data that is not a valid transcript, and never because its source has failed.
var ErrFormat = errors.New("not a transcript")

// ErrFull is returned for an Event that would make a transcript larger than Max.
var ErrFull = fmt.Errorf("the transcript would be larger than %d MiB", Max>>20)

// A Header identifies the module, Spec, device and software versions of the run.
type Header struct {
	Ran    string   `cbor:"1,keyasint"`           // versions of the software that can affect the run's results
	Module [32]byte `cbor:"2,keyasint"`           // SHA-256 hash of the Wasm module
	Spec   []byte   `cbor:"3,keyasint"`           // CBOR-encoded sandbox.Spec
	Device []byte   `cbor:"4,keyasint"`           // CBOR-encoded kernel.Info, as the guest sees it
	More   [][]byte `cbor:"5,keyasint,omitempty"` // like Device, for the run's other devices
}

// An Op is the kind of request that an Event records.
type Op uint8

// Recorded operations. The numbers must never change.
const (
	Input   Op = iota + 1 // read part of a blob
	Alloc                 // allocate device memory
	Free                  // free device memory
	Write                 // write to device memory
	Read                  // read from device memory
	Submit                // submit kernel commands
	Wait                  // wait for kernels
	End                   // last event; Data is the run's outcome
	Load                  // load part of a blob onto the device
	Restore               // read the guest's last checkpoint
	Notice                // poll for a preemption notice
	Request               // receive a service request
	Respond               // answer a service request
	State                 // records a hash of the run's device memory in Event.Data
)

// String returns the name of the operation.
func (o Op) String() string {
	if o < Input || o > State {
		return "unknown"
	}
	return [...]string{
		"input", "alloc", "free", "write", "read", "submit", "wait", "end", "load", "restore", "notice",
		"request", "respond", "state",
	}[o-1]
}

// An Event records one request from the run and its result.
type Event struct {
	Op    Op
	Fuel  uint64   // fuel used when the request was made
	Asked [16]byte // first half of the request's SHA-256 hash
	Value uint64   // buffer handle, device event or zero
	Err   string   // error message; empty on success
	Data  []byte   // bytes returned to the run
}

func appendEvent(b []byte, e Event) []byte {
	b = append(b, byte(e.Op))
	b = binary.AppendUvarint(b, e.Fuel)
	b = append(b, e.Asked[:]...)
	b = binary.AppendUvarint(b, e.Value)
	b = binary.AppendUvarint(b, uint64(len(e.Err)))
	b = append(b, e.Err...)
	return binary.AppendUvarint(b, uint64(len(e.Data)))
}

// A Writer writes one transcript. It is not safe for concurrent use.
type Writer struct {
	w    *bufio.Writer
	size uint64
	buf  []byte
}

// NewWriter writes the magic string and h to w, and returns a Writer for the events.
func NewWriter(w io.Writer, h Header) (*Writer, error) {
	b, err := cbor.Marshal(h)
	if err != nil {
		return nil, fmt.Errorf("transcript: %w", err)
	}
	if len(b) > maxHeader {
		return nil, fmt.Errorf("transcript: a header of %d bytes: %w", len(b), ErrFull)
	}
	t := &Writer{w: bufio.NewWriterSize(w, 64<<10)}
	return t, t.put(binary.AppendUvarint([]byte(magic), uint64(len(b))), b)
}

// Continue returns a Writer that appends to a partly written transcript. The written parameter is the number of bytes
// already in w.
func Continue(w io.Writer, written uint64) *Writer {
	return &Writer{w: bufio.NewWriterSize(w, 64<<10), size: written}
}

// Write appends an event. It does not retain e.
func (t *Writer) Write(e Event) error {
	e.Err = e.Err[:min(len(e.Err), maxErr)]
	t.buf = appendEvent(t.buf[:0], e)
	if t.size+uint64(len(t.buf)+len(e.Data)) > Max {
		return ErrFull
	}
	return t.put(t.buf, e.Data)
}

func (t *Writer) put(parts ...[]byte) error {
	for _, p := range parts {
		t.size += uint64(len(p))
		if _, err := t.w.Write(p); err != nil {
			return fmt.Errorf("transcript: %w", err)
		}
	}
	return nil
}

// Flush writes buffered data to the underlying writer.
func (t *Writer) Flush() error { return t.w.Flush() }

// A Reader reads an untrusted transcript. It is not safe for concurrent use.
type Reader struct {
	r    *bufio.Reader
	left uint64 // bytes left until Max
}

// NewReader reads the Header from r and returns a Reader for the events.
func NewReader(r io.Reader) (*Reader, Header, error) {
	t := &Reader{r: bufio.NewReaderSize(r, 64<<10), left: Max}
	var h Header
	start, err := t.bytes(uint64(len(magic)))
	if err != nil && !errors.Is(err, ErrFormat) {
		return nil, h, err
	}
	if string(start) != magic {
		return nil, h, fmt.Errorf("%w: missing magic string %q", ErrFormat, magic[:len(magic)-1])
	}
	n, err := t.uvarint()
	if err != nil {
		return nil, h, err
	}
	if n > maxHeader {
		return nil, h, fmt.Errorf("%w: header of %d bytes is too large", ErrFormat, n)
	}
	b, err := t.bytes(n)
	if err != nil {
		return nil, h, err
	}
	if err := strict.Unmarshal(b, &h); err != nil {
		return nil, h, fmt.Errorf("%w: header: %w", ErrFormat, err)
	}
	return t, h, nil
}

var strict = func() cbor.DecMode {
	m, err := cbor.DecOptions{DupMapKey: cbor.DupMapKeyEnforcedAPF, ExtraReturnErrors: cbor.ExtraDecErrorUnknownField,
		IndefLength: cbor.IndefLengthForbidden, TagsMd: cbor.TagsForbidden}.DecMode()
	if err != nil {
		panic(err)
	}
	return m
}()

// Next returns the next event, or io.EOF after the last one. A complete transcript ends with an End event.
func (t *Reader) Next() (e Event, err error) {
	op, err := t.r.ReadByte()
	if err != nil {
		return e, err
	}
	e.Op = Op(op)
	if e.Op < Input || e.Op > State {
		return e, fmt.Errorf("%w: unknown event kind %d", ErrFormat, op)
	}
	t.left -= min(t.left, 1)
	if e.Fuel, err = t.uvarint(); err != nil {
		return e, err
	}
	asked, err := t.bytes(uint64(len(e.Asked)))
	if err != nil {
		return e, err
	}
	copy(e.Asked[:], asked)
	if e.Value, err = t.uvarint(); err != nil {
		return e, err
	}
	n, err := t.uvarint()
	if err != nil {
		return e, err
	}
	if n > maxErr {
		return e, fmt.Errorf("%w: invalid error message length %d", ErrFormat, n)
	}
	why, err := t.bytes(n)
	if err != nil {
		return e, err
	}
	e.Err = string(why)
	if n, err = t.uvarint(); err == nil {
		e.Data, err = t.bytes(n)
	}
	return e, err
}

// uvarint reads an unsigned varint and rejects encodings that are not minimal.
func (t *Reader) uvarint() (n uint64, err error) {
	for i := range binary.MaxVarintLen64 {
		c, err := t.r.ReadByte()
		if err != nil {
			return 0, truncated(err)
		}
		t.left -= min(t.left, 1)
		if i == binary.MaxVarintLen64-1 && c > 1 {
			break
		}
		n |= uint64(c&0x7f) << (7 * i)
		if c < 0x80 {
			if c == 0 && i > 0 {
				break
			}
			return n, nil
		}
	}
	return 0, fmt.Errorf("%w: a number is not in its shortest form", ErrFormat)
}

// bytes reads n bytes. It allocates as data arrives, so a forged length cannot force a large allocation.
func (t *Reader) bytes(n uint64) ([]byte, error) {
	if n > t.left || n > math.MaxInt32 {
		return nil, fmt.Errorf("%w: field of %d bytes exceeds the size limit", ErrFormat, n)
	}
	t.left -= n
	const step = 1 << 20
	b := make([]byte, 0, min(n, step))
	for uint64(len(b)) < n {
		m := min(n-uint64(len(b)), step)
		b = append(b, make([]byte, m)...)
		if _, err := io.ReadFull(t.r, b[uint64(len(b))-m:]); err != nil {
			return nil, truncated(err)
		}
	}
	return b, nil
}

func truncated(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: truncated data", ErrFormat)
	}
	return err
}
