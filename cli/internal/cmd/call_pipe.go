package cmd

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
)

// A pipeGreeting is the first frame that pipeCalls writes.
type pipeGreeting struct {
	MaxRequest int `json:"max_request"`
	// MaxCalls is how many requests may be without a reply.
	MaxCalls int `json:"max_calls"`
}

// A startFunc sends a call after those started before it, and returns a function that waits for the reply.
type startFunc func(context.Context, []byte) (wait func() ([]byte, error))

// pipeCalls reads requests for a service from another program, and writes the replies back. One long-lived client thus
// keeps the connection, and can repeat the calls that a durable service has not saved yet. Each request and each reply
// is a frame: its length in four little-endian bytes, and then its bytes. The replies have the order of the requests.
//
// The end of the input abandons the calls in progress, because the program that wanted their replies has gone.
func pipeCalls(ctx context.Context, in io.Reader, out io.Writer, greeting pipeGreeting, start startFunc) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var starting sync.WaitGroup
	defer starting.Wait()
	defer cancel(nil)
	requests := make(chan []byte, greeting.MaxCalls)
	go func() { cancel(readFrames(ctx, in, greeting.MaxRequest, requests)) }() // Nothing can interrupt a read.
	started := make(chan func() ([]byte, error), greeting.MaxCalls)
	starting.Go(func() { startCalls(ctx, requests, start, started) })

	reply, err := json.Marshal(greeting)
	for err == nil {
		if err := writeFrame(out, reply); err != nil {
			return err
		}
		select {
		case wait := <-started:
			reply, err = wait()
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, errPipeClosed):
		return nil
	case cause != nil:
		return cause
	}
	return err
}

// startCalls starts a call for each request until ctx is cancelled.
func startCalls(ctx context.Context, requests <-chan []byte, start startFunc, started chan<- func() ([]byte, error)) {
	for ctx.Err() == nil {
		select {
		case request := <-requests:
			select {
			case started <- start(ctx, request):
			case <-ctx.Done():
			}
		case <-ctx.Done():
		}
	}
}

var errPipeClosed = errors.New("call: the input has ended")

// readFrames sends each frame to a channel. It returns errPipeClosed if the input ends between two frames.
func readFrames(ctx context.Context, in io.Reader, limit int, frames chan<- []byte) error {
	r := bufio.NewReader(in)
	for {
		var size uint32
		err := binary.Read(r, binary.LittleEndian, &size)
		switch {
		case err == io.EOF:
			return errPipeClosed
		case err != nil:
			return fmt.Errorf("call: read a request's length: %w", err)
		case int64(size) > int64(limit):
			return fmt.Errorf("call: the request has %d bytes, the limit is %d", size, limit)
		}
		frame := make([]byte, size)
		if _, err := io.ReadFull(r, frame); err != nil {
			return fmt.Errorf("call: read a request: %w", err)
		}
		select {
		case frames <- frame:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// writeFrame writes a length and a frame. A small frame takes a single write, and a large one is not copied.
func writeFrame(out io.Writer, frame []byte) error {
	const maxCopied = 64 << 10
	header := binary.LittleEndian.AppendUint32(nil, uint32(len(frame)))
	copied := min(len(frame), maxCopied)
	_, err := out.Write(append(header, frame[:copied]...))
	if err == nil && copied < len(frame) {
		_, err = out.Write(frame[copied:])
	}
	return err
}
