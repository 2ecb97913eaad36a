package guest

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"unsafe"
)

// MaxMessage is the maximum size in bytes of a message passed to Send.
const MaxMessage = 256<<10 - 4

// A Pool connects the tasks (ranks) of a job that was submitted with --pool. A call fails if a rank that it needs has
// exited or was lost, or if all ranks are deadlocked.
type Pool struct {
	Rank, Size int

	buf []byte
}

// JoinPool returns this task's pool, or nil if the job has none. Call it once.
func JoinPool() (*Pool, error) {
	p := &Pool{}
	if p.Size, _ = strconv.Atoi(os.Getenv("MESH_POOL")); p.Size == 0 {
		return nil, nil
	}
	p.Rank, _ = strconv.Atoi(os.Getenv("MESH_SHARD_INDEX"))
	p.buf = make([]byte, 2+MaxMessage)
	_, err := p.reply()
	return p, err
}

// Send sends a message to another rank. It blocks only while that rank has 4 MiB of unread messages.
func (p *Pool) Send(to int, message []byte) error {
	_, err := p.call(1, to, message)
	return err
}

// Receive waits for the next message from a rank.
func (p *Pool) Receive(from int) ([]byte, error) {
	b, err := p.call(2, from, nil)
	return slices.Clone(b), err
}

// Barrier returns once all ranks have called it.
func (p *Pool) Barrier() error {
	_, err := p.call(3, 0, nil)
	return err
}

// AllReduce sums float32 values element-wise over all ranks, adding them in rank order. The argument holds the values
// as little-endian bytes and is overwritten with the sums. Every rank must pass a slice of the same length.
func (p *Pool) AllReduce(numbers []byte) error {
	for part := range slices.Chunk(numbers, MaxMessage) {
		sum, err := p.call(4, 0, part)
		if err != nil {
			return err
		}
		copy(part, sum)
	}
	return nil
}

func (p *Pool) call(op byte, rank int, b []byte) ([]byte, error) {
	if rank < 0 || rank >= p.Size || len(b) > MaxMessage {
		return nil, fmt.Errorf("pool: %d bytes for rank %d: want at most %d, and a rank below %d",
			len(b), rank, MaxMessage, p.Size)
	}
	p.buf[0], p.buf[1] = op, byte(rank)
	respond(unsafe.Pointer(&p.buf[0]), uint32(2+copy(p.buf[2:], b)))
	return p.reply()
}

func (p *Pool) reply() ([]byte, error) {
	n := int(nextRequest(unsafe.Pointer(&p.buf[0]), uint32(len(p.buf))))
	switch {
	case n < 1 || n > len(p.buf):
		return nil, errors.New("pool: no reply from the gateway")
	case p.buf[0] != 0:
		return nil, errors.New("pool: " + string(p.buf[1:n]))
	}
	return p.buf[1:n], nil
}
