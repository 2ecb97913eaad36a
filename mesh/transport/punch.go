package transport

import (
	"context"
	"crypto/rand"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/internal/candidate"
	"idlemesh/mesh/transport/address"
)

// UDP hole punching works as follows. The dialling peer chooses a token, and a gateway passes the token and the
// candidate addresses between the peers. The accepting peer sends punch packets, which open its own NAT and firewall.
// The dialling peer then starts a QUIC handshake with every candidate, and with the source of any punch packet that
// reached it. That source, a peer-reflexive candidate, is the only way to reach a peer behind a symmetric NAT.

const (
	// punchMarker is the first byte of a punch packet. Its two high bits are zero, so it is not a QUIC packet.
	punchMarker   = 0x01
	punchRounds   = 3 // packets per address
	punchInterval = 200 * time.Millisecond
	punchTimeout  = 2 * time.Second // time limit for the handshakes
	maxReflexive  = 2               // peer-reflexive candidates per attempt
)

// A PunchToken identifies the punch packets of one attempt to connect.
type PunchToken = [16]byte

// An Introducer passes a token and this endpoint's addresses to a peer, and returns the peer's candidate addresses.
type Introducer func(ctx context.Context, token PunchToken, own []string) ([]string, error)

// Candidates returns the addresses of the endpoint's socket on this machine's network interfaces.
func (e *Endpoint) Candidates() (list []string) {
	local, ok := e.Addr().(*net.UDPAddr)
	if !ok || !local.IP.IsUnspecified() {
		return []string{e.Addr().String()}
	}
	for _, a := range candidate.Parse(address.Local()) {
		list = append(list, netip.AddrPortFrom(a.Addr(), uint16(local.Port)).String())
	}
	return list
}

// Punch sends three packets of 17 bytes to each address, so that the peer that chose the token can connect from
// there. It blocks for 0.4 seconds or until ctx is cancelled. The caller decides which addresses are acceptable.
func (e *Endpoint) Punch(ctx context.Context, token PunchToken, to []netip.AddrPort) {
	packet := append([]byte{punchMarker}, token[:]...)
	for round := 0; round < punchRounds && (round == 0 || delay.Sleep(ctx, punchInterval)); round++ {
		for _, a := range to {
			_, _ = e.tr.WriteTo(packet, net.UDPAddrFromAddrPort(a)) // Some candidates have no route from here.
		}
	}
}

// DialDirect connects to a peer over UDP, through NATs if necessary. It returns the error of introduce, or ErrNoPath
// if no candidate responds within two seconds. The handshake that finishes first wins, which favours the short path.
func (e *Endpoint) DialDirect(ctx context.Context, to record.NodeID, introduce Introducer) (*Link, error) {
	var token PunchToken
	rand.Read(token[:])
	sources, err := e.awaitPunches(token)
	if err != nil {
		return nil, err
	}
	defer e.punches.forget(token)
	theirs, err := introduce(ctx, token, e.Candidates())
	if err != nil {
		return nil, err
	}
	short, cancel := context.WithTimeout(ctx, punchTimeout)
	defer cancel()
	p := peer{to, Direct}
	f, err := race(short, 0, e.punchAttempts(p, candidate.Parse(theirs), sources))
	if err != nil {
		return nil, errors.Join(ErrNoPath, context.Cause(ctx))
	}
	return e.addLink(p, f.conn)
}

// punchAttempts returns one attempt for each known candidate, and some that wait for a peer-reflexive candidate.
func (e *Endpoint) punchAttempts(p peer, known []netip.AddrPort, sources <-chan netip.AddrPort) (tries []attempt) {
	dial := func(ctx context.Context, a netip.AddrPort) (dialResult, error) {
		addr := net.UDPAddrFromAddrPort(a)
		conn, err := e.tr.Dial(ctx, addr, e.clientTLS(p), linkConfig(quicConfig()))
		return dialResult{conn, addr}, newDialError("udp", a.String(), err)
	}
	for _, a := range known {
		tries = append(tries, func(ctx context.Context) (dialResult, error) { return dial(ctx, a) })
	}
	reflexive := func(ctx context.Context) (dialResult, error) {
		for {
			select {
			case a := <-sources:
				if !slices.Contains(known, a) {
					return dial(ctx, a)
				}
			case <-ctx.Done():
				return dialResult{}, dialErrors{}
			}
		}
	}
	return append(tries, slices.Repeat([]attempt{reflexive}, maxReflexive)...)
}

// A punchTable routes incoming punch packets to the dials that wait for them.
type punchTable struct {
	mu      sync.Mutex
	waiting map[PunchToken]*punchWaiter // nil until the reader has started
}

type punchWaiter struct {
	seen    []netip.AddrPort
	sources chan netip.AddrPort
}

// awaitPunches returns a channel that yields each distinct source of the packets that carry the token.
func (e *Endpoint) awaitPunches(token PunchToken) (<-chan netip.AddrPort, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return nil, ErrClosed
	}
	t := &e.punches
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.waiting == nil {
		t.waiting = map[PunchToken]*punchWaiter{}
		// quic-go drops non-QUIC packets until the first read, so one read must happen before the introduction.
		expired, cancel := context.WithCancel(context.Background())
		cancel()
		_, _, _ = e.tr.ReadNonQUICPacket(expired, nil)
		e.serving.Go(e.readPunches)
	}
	w := &punchWaiter{sources: make(chan netip.AddrPort, candidate.Max)}
	t.waiting[token] = w
	return w.sources, nil
}

// readPunches reads punch packets until the endpoint is closed. It never replies to one.
func (e *Endpoint) readPunches() {
	b := make([]byte, 64)
	for {
		n, from, err := e.tr.ReadNonQUICPacket(context.Background(), b)
		if err != nil {
			return
		}
		e.punches.deliver(b[:n], candidate.PeerAt(from).Seen)
	}
}

func (t *punchTable) deliver(packet []byte, from netip.AddrPort) {
	if len(packet) != 1+len(PunchToken{}) || packet[0] != punchMarker {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.waiting[PunchToken(packet[1:])]
	if w != nil && len(w.seen) < cap(w.sources) && !slices.Contains(w.seen, from) {
		w.seen = append(w.seen, from)
		w.sources <- from
	}
}

func (t *punchTable) forget(token PunchToken) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.waiting, token)
}
