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

// ErrPoolChanged voids a call in an elastic pool, which has lost a rank or gained its replacement. The other ranks'
// calls may or may not have succeeded, and unread messages are lost. The ranks must therefore agree on their state
// again, and their calls return this error about once a second until the pool is complete.
var ErrPoolChanged = errors.New("pool: the ranks have changed")

// These are the first bytes of replies; see package mesh/wire/pool.
const (
	replySuccess      = 0
	replyRestart      = 2
	replyInGeneration = 3

	generationEnd = 3 // the offset that follows a reply's generation
)

// A Pool connects the tasks (ranks) of a job that was submitted with --pool. A call fails if a rank that it needs has
// exited or was lost, or if all ranks are deadlocked.
type Pool struct {
	Rank, Size int

	buf        []byte
	generation [2]byte
}

// JoinPool returns this task's pool, or nil if the job has none. Call it once.
func JoinPool() (*Pool, error) {
	p := &Pool{}
	if p.Size, _ = strconv.Atoi(os.Getenv("MESH_POOL")); p.Size == 0 {
		return nil, nil
	}
	p.Rank, _ = strconv.Atoi(os.Getenv("MESH_SHARD_INDEX"))
	p.buf = make([]byte, generationEnd+1+MaxMessage)
	if _, err := p.reply(); err != ErrPoolChanged {
		return p, err
	}
	return p, nil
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

// AllGather returns the messages of all ranks, joined in rank order. Together they may have MaxMessage bytes. The
// result is valid until the next call.
func (p *Pool) AllGather(message []byte) ([]byte, error) { return p.call(5, 0, message) }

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
	for {
		n := int(nextRequest(unsafe.Pointer(&p.buf[0]), uint32(len(p.buf))))
		if n < 1 || n > len(p.buf) {
			return nil, errors.New("pool: no reply from the gateway")
		}
		reply := p.buf[:n]
		switch {
		case reply[0] == replyRestart && n == generationEnd:
			p.generation = [2]byte(reply[1:])
			return nil, ErrPoolChanged
		case reply[0] == replyInGeneration && n > generationEnd:
			if [2]byte(reply[1:]) != p.generation {
				continue
			}
			reply = reply[generationEnd:]
		}
		if reply[0] != replySuccess {
			return nil, errors.New("pool: " + string(reply[1:]))
		}
		return reply[1:], nil
	}
}
