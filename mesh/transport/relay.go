package transport

import (
	"bufio"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"idlemesh/ledger/record"
)

// A relay is a tunnel that consists of two streams, one from each peer to a gateway. The peers run their own QUIC
// handshake through it, so the gateway forwards packets that it can neither read nor forge.

// relayQueue is the number of packets that a gateway buffers per relay and direction.
const relayQueue = 256

var errNoDeadlines = errors.New("a relay needs a stream with deadlines")

// A Relay describes one peer's half of a relay.
type Relay struct {
	// Stream leads to the gateway, and comes from Open or a Handler. The endpoint closes it.
	Stream io.ReadWriteCloser
	// Via is the gateway, and Why is the reason why the peers have no direct path. Endpoint.Peers reports both.
	Via record.NodeID
	Why string
}

// A relayStream reports when its tunnel has stopped writing.
type relayStream struct {
	tunnelConn
	closed chan struct{}
}

func (s relayStream) Close() error {
	defer close(s.closed)
	return s.tunnelConn.Close()
}

func (e *Endpoint) addRelay(r Relay) (t *tunnel, closed <-chan struct{}, err error) {
	conn, ok := r.Stream.(tunnelConn)
	if !ok {
		return nil, nil, errors.Join(errNoDeadlines, r.Stream.Close())
	}
	s := relayStream{conn, make(chan struct{})}
	t, err = e.tunnels.add(s, tunnel{to: "gateway " + r.Via.Short(), relay: &r})
	return t, s.closed, err
}

// DialRelay connects to the peer at the other end of a relay. The handshake fails if another node is there.
func (e *Endpoint) DialRelay(ctx context.Context, to record.NodeID, r Relay) (*Link, error) {
	t, _, err := e.addRelay(r)
	if err != nil {
		return nil, err
	}
	p := peer{to, Direct}
	conn, err := e.tcp.Dial(ctx, t, e.clientTLS(p), linkConfig(tunnelConfig()))
	if err != nil {
		t.end()
		return nil, describeDialError(ctx, p, err)
	}
	return e.addLink(p, conn)
}

// AcceptRelay lets a peer connect through a relay, and Serve then handles that connection like any other. AcceptRelay
// blocks until the connection ends or ctx is cancelled.
func (e *Endpoint) AcceptRelay(ctx context.Context, r Relay) error {
	t, closed, err := e.addRelay(r)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, t.end)()
	<-closed
	return nil
}

// Splice forwards packets between the two streams of a relay until either fails or ctx is cancelled. The caller then
// closes the streams. Splice calls allow, possibly concurrently, with the size of each packet.
//
// A packet is dropped if allow returns false or the receiver is too slow. Blocking instead would use up the flow
// control window of the sender's connection, and stall its other streams.
func Splice(ctx context.Context, a, b io.ReadWriteCloser, allow func(size int) bool) error {
	x, okA := a.(tunnelConn)
	y, okB := b.(tunnelConn)
	if !okA || !okB {
		return errNoDeadlines
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var running sync.WaitGroup
	for _, dir := range [][2]tunnelConn{{x, y}, {y, x}} {
		queue := make(chan []byte, relayQueue)
		running.Go(func() {
			defer close(queue)
			enqueuePackets(dir[0], queue, allow)
		})
		running.Go(func() {
			defer cancel()
			writePackets(dir[1], queue)
		})
	}
	<-ctx.Done()
	for _, s := range []tunnelConn{x, y} {
		_, _ = s.SetReadDeadline(time.Unix(1, 0)), s.SetWriteDeadline(time.Unix(1, 0))
	}
	running.Wait()
	return nil
}

// enqueuePackets queues the packets from a stream, with their length prefixes, until the stream fails.
func enqueuePackets(from io.Reader, queue chan<- []byte, allow func(int) bool) {
	r := bufio.NewReaderSize(from, tunnelBuffer)
	for {
		p, err := readPacket(r)
		if err != nil {
			return
		}
		if len(queue) < cap(queue) && allow(len(p)) {
			queue <- p
		}
	}
}

// writePackets writes the queued packets until the queue is closed or the stream fails.
func writePackets(to io.Writer, queue <-chan []byte) {
	w := bufio.NewWriterSize(to, tunnelBuffer)
	for p := range queue {
		if _, err := w.Write(p); err != nil || len(queue) == 0 && w.Flush() != nil {
			return
		}
	}
}
