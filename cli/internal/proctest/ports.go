package proctest

import (
	"fmt"
	"math/rand/v2"
	"net"
	"testing"
)

// Addr returns a loopback address that is free for TCP and UDP. No other caller in any process gets it before the test
// ends, so a node can restart on it.
//
// The port is odd, and a listener on the even port below it is the lock. Both lie below the ephemeral range, from which
// the operating system gives ports to other sockets.
func Addr(t testing.TB) string {
	t.Helper()
	const firstPort, pairs, tries = 10_000, 5000, 100
	for range tries {
		port := firstPort + 2*rand.IntN(pairs)
		lock, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			continue
		}
		t.Cleanup(func() { lock.Close() })
		if addr := fmt.Sprint("127.0.0.1:", port+1); isFree(addr) {
			return addr
		}
	}
	t.Fatal("found no free port on the loopback interface")
	return ""
}

func isFree(addr string) bool {
	stream, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	defer stream.Close()
	packets, err := net.ListenPacket("udp", addr)
	return err == nil && packets.Close() == nil
}
