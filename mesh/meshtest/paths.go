package meshtest

import (
	"encoding/binary"
	"net"
	"slices"
	"time"

	"github.com/quic-go/quic-go/testutils/simnet"

	"idlemesh/mesh"
	"idlemesh/mesh/identity"
)

// CountingService returns a service module that waits for the given time after each request. It then responds with
// the number of requests so far, as eight little-endian bytes, followed by the request.
func CountingService(pause time.Duration) []byte {
	memory := make([]byte, textAddr)
	memory[subscriptionAddr+16] = 1 // the monotonic clock
	binary.LittleEndian.PutUint64(memory[subscriptionAddr+24:], uint64(pause))
	const typeI32, i32Add = 0x7f, 0x6a
	const poll, nextRequest, respond, main = 0, 1, 2, 3 // indexes of the functions and of their types
	function := func(params, results int) []byte {
		return slices.Concat([]byte{0x60}, sized(slices.Repeat([]byte{typeI32}, params)),
			sized(slices.Repeat([]byte{typeI32}, results)))
	}
	imported := func(module, name string, t byte) []byte {
		return slices.Concat(sized([]byte(module)), sized([]byte(name)), []byte{0, t})
	}
	number := func(n int64) []byte { return append([]byte{i32}, signed(n)...) }
	code := slices.Concat([]byte{1, 1, typeI32, loop, none},
		number(textAddr+8), number(256<<10), []byte{call, nextRequest, set, 0},
		number(textAddr), number(textAddr), []byte{load, 3, 0, i64, 1, i64Add, store, 3, 0},
		number(subscriptionAddr), number(eventAddr), number(1), number(resultAddr), []byte{call, poll, drop},
		number(textAddr), []byte{get, 0, i32, 8, i32Add, call, respond, i32, 1, brIf, 0, end, end})
	return slices.Concat([]byte("\x00asm\x01\x00\x00\x00"),
		section(1, function(4, 1), function(2, 1), function(2, 0), function(0, 0)),
		section(2, imported("wasi_snapshot_preview1", "poll_oneoff", poll),
			imported("mesh_job_v1", "next_request", nextRequest), imported("mesh_job_v1", "respond", respond)),
		section(3, []byte{main}),
		section(5, []byte{0, 5}),
		section(7, append(sized([]byte("_start")), 0, main), append(sized([]byte("memory")), 2, 0)),
		section(10, sized(code)),
		section(11, slices.Concat([]byte{0, i32, 0, end}, sized(memory))))
}

// A Packet describes a packet on the simulated network.
type Packet struct {
	From, To net.Addr
	Data     []byte
}

// Filter makes the network drop each packet for which pass returns false. The function must be safe for concurrent
// use. Nil passes all packets.
func (m *Mesh) Filter(pass func(Packet) bool) {
	m.net.mu.Lock()
	defer m.net.mu.Unlock()
	m.net.pass = pass
}

func (f *fabric) passes(p simnet.Packet) bool {
	return f.pass == nil || f.pass(Packet{p.From, p.To, p.Data})
}

// Endpoint returns a bare endpoint for key that knows the address of every node, for tests that send RPCs themselves.
// It is closed when the test ends.
func (m *Mesh) Endpoint(key identity.Key) *mesh.Endpoint {
	m.t.Helper()
	cert, err := key.Certificate()
	if err != nil {
		m.t.Fatal(err)
	}
	e, err := mesh.New(m.net.socket(m.t, m.net.addr(), 5*time.Millisecond), cert, mesh.Config{})
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { e.Close() })
	for _, n := range slices.Concat([]*Node{m.Gate}, m.Keepers, m.Sellers) {
		e.Learn(n.Key.ID(), n.addr)
	}
	return e
}
