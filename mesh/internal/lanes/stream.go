// Package lanes carries one byte stream over several parallel connections, called lanes, and adapts their number to
// the measured throughput.
//
// At 2 % packet loss, congestion control keeps only about a dozen packets in flight regardless of bandwidth. With a
// 160 ms round trip, that limits a connection to 100 kB/s. Each additional connection adds its own throughput. Each
// lane sends the next numbered chunk when it is ready, and the receiver reorders the chunks. The dialling side opens
// and retires lanes. If any lane fails, the stream fails. A Stream supports one concurrent reader and one concurrent
// writer.
package lanes

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A frame consists of a 4-byte chunk number, a 2-byte length and the data. An empty frame retires its lane, and the
// peer acknowledges it with another empty frame.
const (
	headerSize = 6
	chunkSize  = 16 << 10
	// readAhead is how many out-of-order chunks the dialling side buffers, so that it can measure throughput while
	// one lane lags. The accepting side serves untrusted peers and buffers only one chunk per lane.
	readAhead = 512
	flushTime = 30 * time.Second // time allowed for sending the last chunks after Close
)

// A Lane is a stream on a dedicated connection.
type Lane interface {
	io.ReadWriteCloser
	SetDeadline(time.Time) error
}

type lane struct {
	Lane
	retired context.Context
	retire  func() // stops writing to the lane
}

var errFrame = errors.New("lanes: invalid frame from peer")

// A Stream is a byte stream striped over several lanes. It supports one reader and one writer at a time.
type Stream struct {
	dialled     bool
	out         chan []byte  // frames to send, taken by the first lane that is ready
	written     uint32       // number of chunks written; used only by Write
	unread      []byte       // unread part of the current chunk; used only by Read
	transferred atomic.Int64 // bytes transferred in both directions
	running     sync.WaitGroup

	writable context.Context // when cancelled, its cause is the error that Write returns
	stop     context.CancelCauseFunc
	readable context.Context // cancelled when err is set
	finish   func()

	mu        sync.Mutex
	changed   sync.Cond
	lanes     []*lane
	readers   int               // lanes that may still deliver a chunk
	chunks    map[uint32][]byte // received chunks not yet read, by number
	nextChunk uint32
	err       error // error that Read returns
}

// Accept returns the accepting side of a stream that starts with the given lane (connection). Use Carry to add
// further lanes.
func Accept(first Lane) *Stream { return newStream(first, false) }

func newStream(first Lane, dialled bool) *Stream {
	s := &Stream{dialled: dialled, out: make(chan []byte), chunks: map[uint32][]byte{}}
	s.changed.L = &s.mu
	s.writable, s.stop = context.WithCancelCause(context.Background())
	s.readable, s.finish = context.WithCancel(context.Background())
	go s.run(s.add(first))
	return s
}

// Carry adds a lane to the stream and blocks until the lane is closed.
func (s *Stream) Carry(c Lane) {
	if l := s.add(c); l != nil {
		s.run(l)
	}
}

// The add method registers connection c as a lane of the stream. The caller must then run the returned lane. If the
// stream has ended, the method closes c and returns nil.
func (s *Stream) add(c Lane) *lane {
	l := &lane{Lane: c}
	s.mu.Lock()
	open := s.err == nil
	if open {
		l.retired, l.retire = context.WithCancel(context.Background())
		s.lanes, s.readers = append(s.lanes, l), s.readers+1
		s.running.Add(1)
	}
	s.mu.Unlock()
	if !open {
		c.Close()
		return nil
	}
	return l
}

func (s *Stream) run(l *lane) {
	defer s.running.Done()
	read := make(chan struct{})
	go func() {
		defer close(read)
		s.endReading(s.readLane(l))
		l.retire()
	}()
	if err := s.writeLane(l); err != nil {
		s.stop(err) // keep reading: the peer may have sent an error before closing
	}
	if s.dialled { // finish reading first, since closing would discard data in flight
		<-read
	}
	l.Close()
	<-read
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lanes = slices.DeleteFunc(s.lanes, func(x *lane) bool { return x == l })
}

func (s *Stream) writeLane(l *lane) error {
	for l.retired.Err() == nil {
		select {
		case frame := <-s.out:
			if _, err := l.Write(frame); err != nil {
				return err
			}
			s.transferred.Add(int64(len(frame)))
		case <-s.writable.Done():
			return nil
		case <-l.retired.Done():
		}
	}
	_, err := l.Write(make([]byte, headerSize))
	return err
}

func (s *Stream) readLane(l *lane) error {
	for head := make([]byte, headerSize); ; {
		if _, err := io.ReadFull(l, head); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		size := binary.BigEndian.Uint16(head[4:])
		if size == 0 {
			return nil
		}
		if size > chunkSize {
			return errFrame
		}
		chunk := make([]byte, size)
		if _, err := io.ReadFull(l, chunk); err != nil {
			return fmt.Errorf("lanes: lane closed in the middle of a chunk: %w", err)
		}
		s.transferred.Add(int64(size))
		if err := s.deliver(binary.BigEndian.Uint32(head), chunk); err != nil {
			return err
		}
	}
}

// deliver makes chunk n available to Read. It blocks until the lane may receive another chunk, which provides
// backpressure.
func (s *Stream) deliver(n uint32, chunk []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n < s.nextChunk || s.chunks[n] != nil {
		return errFrame
	}
	s.chunks[n] = chunk
	if n == s.nextChunk {
		s.changed.Broadcast()
	}
	for s.err == nil && n >= s.nextChunk && (!s.dialled || n-s.nextChunk >= readAhead) {
		s.changed.Wait()
	}
	return s.err
}

func (s *Stream) endReading(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.readers--; err == nil && s.readers == 0 {
		err = io.EOF
	}
	if err != nil {
		s.failLocked(err)
	}
}

func (s *Stream) failLocked(err error) {
	s.err = cmp.Or(s.err, err)
	s.stop(err)
	s.finish()
	s.changed.Broadcast()
}

// Read implements io.Reader.
func (s *Stream) Read(p []byte) (int, error) {
	if len(s.unread) == 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		for s.chunks[s.nextChunk] == nil {
			if s.err != nil {
				return 0, s.err
			}
			s.changed.Wait()
		}
		s.unread = s.chunks[s.nextChunk]
		delete(s.chunks, s.nextChunk)
		s.nextChunk++
		s.changed.Broadcast()
	}
	n := copy(p, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}

// Write implements io.Writer.
func (s *Stream) Write(p []byte) (n int, _ error) {
	for chunk := range slices.Chunk(p, chunkSize) {
		frame := binary.BigEndian.AppendUint32(make([]byte, 0, headerSize+len(chunk)), s.written)
		frame = append(binary.BigEndian.AppendUint16(frame, uint16(len(chunk))), chunk...)
		select {
		case s.out <- frame:
		case <-s.writable.Done():
			return n, context.Cause(s.writable)
		}
		s.written++
		n += len(chunk)
	}
	return n, nil
}

// Abort makes Read and Write fail immediately. It may be called concurrently with them.
func (s *Stream) Abort() { s.end(os.ErrDeadlineExceeded, 0) }

// Close closes all lanes. The accepting side first flushes what it has written. The dialling side does not, so it
// should close only after receiving the peer's response.
func (s *Stream) Close() error {
	if s.dialled {
		s.end(net.ErrClosed, 0)
	} else {
		s.end(net.ErrClosed, flushTime)
	}
	s.running.Wait()
	return nil
}

func (s *Stream) end(err error, within time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		within = 0
	}
	s.failLocked(err)
	for _, l := range s.lanes {
		_ = l.SetDeadline(time.Now().Add(within)) // the lane may already be closed
	}
}
