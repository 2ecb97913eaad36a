package frame

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/fxamacker/cbor/v2"
)

const headerSize = 9 // a frame header holds the body length, the frame type and the run ID

// maxFirstRead is the most bytes that are allocated for a body before any of it has arrived.
const maxFirstRead = Chunk + 8<<10

// A Conn sends and receives frames.
type Conn struct {
	r     *bufio.Reader
	c     io.ReadWriteCloser
	spare chan []byte // bodies that have been decoded, for reuse

	bodies sync.Pool // reusable *bytes.Buffer values, because fresh pages cost more than encoding does

	mu  sync.Mutex // held while a frame is written
	buf []byte
}

// NewConn returns a Conn that takes ownership of c.
func NewConn(c io.ReadWriteCloser) *Conn {
	return &Conn{r: bufio.NewReaderSize(c, 64<<10), c: c, spare: make(chan []byte, spareBodies)}
}

// Send writes one frame. A nil body is sent as zero bytes. Send blocks if the peer is not reading.
func (c *Conn) Send(t Type, run uint32, body any) error {
	return c.SendWhen(t, run, body, func(int) error { return nil })
}

// SendWhen encodes a body, calls ready with its size, and then writes the frame. If ready returns an error, SendWhen
// returns that error and sends nothing.
func (c *Conn) SendWhen(t Type, run uint32, body any, ready func(size int) error) error {
	b, _ := c.bodies.Get().(*bytes.Buffer)
	if b == nil {
		b = new(bytes.Buffer)
	}
	defer c.bodies.Put(b)
	b.Reset()
	if body != nil {
		if err := cbor.MarshalToBuffer(body, b); err != nil {
			return err
		}
	}
	if err := ready(b.Len()); err != nil {
		return err
	}
	return c.SendBody(t, run, b.Bytes())
}

// SendBody writes a frame whose body is encoded already.
func (c *Conn) SendBody(t Type, run uint32, b []byte) error {
	if uint64(len(b)) > uint64(limits[t]) {
		return fmt.Errorf("frame of type %d has %d bytes, the limit is %d", t, len(b), limits[t])
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.buf = binary.BigEndian.AppendUint32(c.buf[:0], uint32(len(b)))
	c.buf = binary.BigEndian.AppendUint32(append(c.buf, byte(t)), run)
	c.buf = append(c.buf, b...)
	_, err := c.c.Write(c.buf)
	if cap(c.buf) > 2*Chunk {
		c.buf = nil
	}
	return err
}

// Receive reads one frame. It returns io.EOF if the stream ends between frames.
func (c *Conn) Receive() (Frame, error) {
	var head [headerSize]byte
	if _, err := io.ReadFull(c.r, head[:]); err != nil {
		return Frame{}, err
	}
	n, t := binary.BigEndian.Uint32(head[:]), Type(head[4])
	if int(t) >= len(limits) || limits[t] == 0 {
		return Frame{}, fmt.Errorf("%w: unknown type %d", ErrFrame, t)
	}
	if n > limits[t] {
		return Frame{}, fmt.Errorf("%w: type %d with %d bytes, at most %d are allowed", ErrFrame, t, n, limits[t])
	}
	f := Frame{Type: t, Run: binary.BigEndian.Uint32(head[5:])}
	var err error
	f.Body, err = c.body(int(n))
	return f, err
}

// body reads n bytes. The buffer grows to at most twice the bytes received, so a forged length cannot force a large
// allocation.
func (c *Conn) body(n int) ([]byte, error) {
	b := c.newBody(n)
	for got := 0; ; {
		m, err := io.ReadFull(c.r, b[got:])
		got += m
		if err != nil {
			return nil, unexpectedEOF(err)
		}
		if got == n {
			return b, nil
		}
		b = append(b, make([]byte, min(n-got, got))...)
	}
}

// unexpectedEOF converts io.EOF inside a frame to io.ErrUnexpectedEOF.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// Close closes the underlying connection.
func (c *Conn) Close() error { return c.c.Close() }
