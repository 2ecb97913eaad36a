package transport

import (
	"context"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
)

const (
	// A stream passes at most throttleSlice of its limit at a time, so that streams take turns often.
	throttleSlice = 20 * time.Millisecond
	// A message of up to smallMessage bytes may run smallCredit ahead of the limit. Bids and heartbeats therefore pass
	// a transfer, which then waits for them.
	smallMessage = 2 << 10
	smallCredit  = 250 * time.Millisecond
	// The headers of QUIC, UDP and IP add about one part in headerShare to the data of a stream.
	headerShare = 20
	// rateWindow is the number of whole seconds over which a rate is measured.
	rateWindow = 4
)

// A throttle measures the traffic of all streams in one direction, and paces it with a leaky bucket.
type throttle struct {
	turn chan struct{} // semaphore that queues the large transfers in order of arrival

	mu      sync.Mutex
	limit   uint64    // bytes per second; zero means none
	drained time.Time // time at which the bytes so far have passed at the limit
	seconds [rateWindow + 1]struct {
		unix  int64
		bytes uint64
	}
}

func newThrottle() *throttle { return &throttle{turn: make(chan struct{}, 1)} }

// LimitRates limits the bytes per second that all streams together send and receive, with an allowance for the headers
// of their packets. Zero means no limit. Raft and a node's streams to itself are exempt.
func (e *Endpoint) LimitRates(send, receive uint64) {
	e.sending.setLimit(send)
	e.receiving.setLimit(receive)
}

// Rates returns the bytes per second that have counted towards LimitRates in the last few seconds.
func (e *Endpoint) Rates() (sent, received uint64) { return e.sending.rate(), e.receiving.rate() }

// newStream wraps a stream of a connection to p. A relayed connection is itself carried by a stream, which counts it.
func (e *Endpoint) newStream(s *quic.Stream, p peer, conn *quic.Conn) stream {
	if t := tunnelOf(conn); p.id == e.id || p.proto == Raft || t != nil && t.relay != nil {
		return stream{Stream: s}
	}
	return stream{Stream: s, conn: conn, sending: e.sending, receiving: e.receiving}
}

func (t *throttle) setLimit(limit uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limit = limit
}

// portion returns how many of n bytes a stream should pass at once.
func (t *throttle) portion(n int) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.limit == 0 {
		return n
	}
	return int(min(uint64(n), max(t.limit/uint64(time.Second/throttleSlice), 2*smallMessage)))
}

// pass counts n bytes, and waits until the limit allows them or ctx ends.
func (t *throttle) pass(ctx context.Context, n int) {
	credit := smallCredit
	if n > smallMessage && t.isLimited() {
		select {
		case t.turn <- struct{}{}:
			defer func() { <-t.turn }()
		case <-ctx.Done():
			return
		}
		credit = throttleSlice
	}
	if wait := t.charge(uint64(n+n/headerShare)) - credit; wait > 0 {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
}

func (t *throttle) isLimited() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.limit > 0
}

// charge adds bytes to the bucket, and returns the time until it is empty.
func (t *throttle) charge(bytes uint64) time.Duration {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	second := &t.seconds[uint64(now.Unix())%uint64(len(t.seconds))]
	if second.unix != now.Unix() {
		second.unix, second.bytes = now.Unix(), 0
	}
	second.bytes += bytes
	if t.limit == 0 {
		return 0
	}
	if t.drained.Before(now) {
		t.drained = now
	}
	t.drained = t.drained.Add(time.Duration(bytes * uint64(time.Second) / t.limit))
	return t.drained.Sub(now)
}

func (t *throttle) rate() (bytes uint64) {
	now := time.Now().Unix()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, second := range t.seconds {
		if age := now - second.unix; age >= 1 && age <= rateWindow {
			bytes += second.bytes
		}
	}
	return bytes / rateWindow
}
