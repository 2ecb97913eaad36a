package transport

import (
	"bytes"
	"net/netip"
	"testing"
)

func FuzzRelayedPackets(f *testing.F) {
	f.Add([]byte{0, 1, 7, 0, 0, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, b []byte) {
		queue := make(chan []byte, relayQueue)
		enqueuePackets(bytes.NewReader(b), queue, func(size int) bool {
			if size > 2+maxPacket {
				t.Errorf("accepted a packet of %d bytes", size)
			}
			return true
		})
		close(queue)
		var out bytes.Buffer
		writePackets(&out, queue)
		if !bytes.HasPrefix(b, out.Bytes()) {
			t.Errorf("forwarded %x", out.Bytes())
		}
	})
}

func FuzzPunchPacket(f *testing.F) {
	token := PunchToken{1, 2, 3}
	valid := append([]byte{punchMarker}, token[:]...)
	f.Add(valid)
	f.Add(valid[:5])
	f.Fuzz(func(t *testing.T, packet []byte) {
		w := &punchWaiter{sources: make(chan netip.AddrPort, 2)}
		table := punchTable{waiting: map[PunchToken]*punchWaiter{token: w}}
		for port := range uint16(5) { // More sources than the waiter has room for must not block.
			table.deliver(packet, netip.AddrPortFrom(netip.IPv6Loopback(), port))
		}
		if bytes.Equal(packet, valid) != (len(w.sources) > 0) {
			t.Errorf("%d sources were delivered", len(w.sources))
		}
	})
}
