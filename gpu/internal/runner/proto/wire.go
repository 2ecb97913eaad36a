package proto

import (
	"encoding/binary"
	"io"

	"idlemesh/gpu/internal/runner/abort"
)

const (
	// maxMemory limits what the decoded messages may occupy. Tensor data stays in the file and does not count.
	maxMemory = 128 << 20
	// maxDepth limits the nesting of messages. Each level of subgraphs takes three.
	maxDepth = 100
	// messageBytes is the memory charged for a message: its struct, and the spare capacity of the slice that holds it.
	messageBytes = 384
	windowBytes  = 16 << 10
)

// These are the wire types of protocol buffers.
const (
	wireVarint  = 0
	wireFixed64 = 1
	wireBytes   = 2
	wireFixed32 = 5
)

// A reader decodes the protobuf wire format through a small window, so that it can skip tensor data unread.
type reader struct {
	file          io.ReaderAt
	size, pos     int64
	window        []byte
	start         int64 // file offset of the window
	memory, depth int
}

// A field is one key and its payload. The payload of a length-delimited or fixed-size field lies at [from, to).
type field struct {
	number, wire int
	value        uint64 // of a varint
	from, to     int64
}

func (r *reader) charge(bytes int64) {
	if bytes > int64(maxMemory-r.memory) {
		abort.Errorf("the graph needs more than %d MiB without its weights", maxMemory>>20)
	}
	r.memory += int(bytes)
}

// peek returns the next bytes up to end. It returns at least binary.MaxVarintLen64 of them if there are that many.
func (r *reader) peek(end int64) []byte {
	if r.pos < r.start || min(r.pos+binary.MaxVarintLen64, end) > r.start+int64(len(r.window)) {
		r.start, r.window = r.pos, r.window[:min(windowBytes, r.size-r.pos)]
		abort.On(ReadAt(r.file, r.window, r.pos))
	}
	return r.window[r.pos-r.start : min(end-r.start, int64(len(r.window)))]
}

func (r *reader) varint(end int64) uint64 {
	v, n := binary.Uvarint(r.peek(end))
	if n <= 0 {
		abort.Errorf("truncated or invalid number at byte %d", r.pos)
	}
	r.pos += int64(n)
	return v
}

// message calls visit for each field of the message in f.
func (r *reader) message(f field, visit func(field)) {
	r.expect(f, wireBytes)
	r.charge(messageBytes)
	if r.depth++; r.depth > maxDepth {
		abort.Errorf("messages are nested more than %d deep", maxDepth)
	}
	for r.pos = f.from; r.pos < f.to; {
		child := r.next(f.to)
		visit(child)
		r.pos = child.to
	}
	r.depth--
}

func (r *reader) next(end int64) field {
	at := r.pos
	key := r.varint(end)
	f, length := field{number: int(key >> 3), wire: int(key & 7)}, uint64(0)
	switch f.wire {
	case wireVarint:
		f.value = r.varint(end)
	case wireFixed64:
		length = 8
	case wireFixed32:
		length = 4
	case wireBytes:
		length = r.varint(end)
	default:
		f.number = 0
	}
	if f.number == 0 {
		abort.Errorf("invalid protobuf field at byte %d", at)
	}
	if length > uint64(end-r.pos) {
		abort.Errorf("truncated: the field at byte %d needs %d bytes, but %d remain", at, length, end-r.pos)
	}
	f.from, f.to = r.pos, r.pos+int64(length)
	return f
}

func (r *reader) expect(f field, wire int) {
	if f.wire != wire {
		abort.Errorf("field %d at byte %d has wire type %d, not %d", f.number, f.from, f.wire, wire)
	}
}

func (r *reader) int(f field) int {
	r.expect(f, wireVarint)
	return int(f.value)
}

// payload returns the bytes of a field, which are valid until the next read.
func (r *reader) payload(f field) []byte {
	r.charge(2*(f.to-f.from) + 32)
	r.pos = f.from
	if b := r.peek(f.to); int64(len(b)) == f.to-f.from {
		return b
	}
	b := make([]byte, f.to-f.from)
	abort.On(ReadAt(r.file, b, f.from))
	return b
}

func (r *reader) string(f field) string {
	r.expect(f, wireBytes)
	return string(r.payload(f))
}

// ints appends the values of a repeated integer field, which may be packed.
func (r *reader) ints(list []int, f field) []int {
	const grown = 24 // bytes per element, while append holds both the old and the new slice
	if f.wire != wireBytes {
		r.charge(grown)
		return append(list, r.int(f))
	}
	for r.pos = f.from; r.pos < f.to; {
		r.charge(grown)
		list = append(list, int(r.varint(f.to)))
	}
	return list
}

// ReadAt fills p from the given offset of a file.
func ReadAt(file io.ReaderAt, p []byte, offset int64) error {
	if len(p) == 0 {
		return nil
	}
	_, err := io.ReadFull(io.NewSectionReader(file, offset, int64(len(p))), p)
	return err
}
