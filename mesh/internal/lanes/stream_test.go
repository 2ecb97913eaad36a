package lanes

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestTuner(t *testing.T) {
	for name, tc := range map[string]struct {
		rate func(turn, width int) int
		want int
	}{
		"throughput grows with every lane": {func(_, w int) int { return w }, 48},
		"one fills the path":               {func(_, _ int) int { return 1 }, 1},
		"ten lanes fill the path":          {func(_, w int) int { return min(w, 10) }, 16},
		"zero throughput":                  {func(_, _ int) int { return 0 }, 1},
		"packet loss stops":                {func(turn, w int) int { return max(w, min(turn/50, 1)*100) }, 1},
		"packet loss starts":               {func(turn, w int) int { return max(w, 100-turn/50*100) }, 48},
	} {
		var tu tuner
		width, right := 1, 0
		for turn := range 1000 {
			if width = tu.next(3 * minRate * float64(tc.rate(turn, width))); width == tc.want {
				right++
			}
		}
		if right < 750 {
			t.Errorf("%s: chose %d lanes in only %d of 1000 measurements", name, tc.want, right)
		}
	}
}

// A slowLane delays each write by a random time, plus 10 ms on a bottleneck that all lanes share.
type slowLane struct {
	net.Conn
	path chan struct{}
}

func (s slowLane) Write(b []byte) (int, error) {
	time.Sleep(rand.N(100 * time.Millisecond))
	s.path <- struct{}{}
	time.Sleep(10 * time.Millisecond)
	<-s.path
	return s.Conn.Write(b)
}

// TestEcho echoes data in both directions while lanes are opened, fail to open and are retired.
func TestEcho(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := make(chan struct{}, 1)
		a, b := net.Pipe()
		server := Accept(slowLane{b, path})
		var opened atomic.Int64
		client := Dial(slowLane{a, path}, 200*time.Millisecond, func(context.Context) (Lane, error) {
			if opened.Add(1)%7 == 0 {
				return nil, errors.New("refused")
			}
			a, b := net.Pipe()
			go server.Carry(slowLane{b, path})
			return slowLane{a, path}, nil
		})
		defer client.Close()
		want := make([]byte, 20<<20+1)
		rand.NewChaCha8([32]byte{}).Read(want)
		go func() {
			io.CopyN(server, server, int64(len(want)))
			server.Close()
		}()
		go client.Write(want)
		if got, err := io.ReadAll(client); err != nil || !bytes.Equal(got, want) || opened.Load() < 15 {
			t.Errorf("%d of %d bytes over %d lanes: %v", len(got), len(want), opened.Load(), err)
		}
	})
}

// FuzzAccept feeds arbitrary frames to a stream. It must not return more bytes than it received, and must terminate.
func FuzzAccept(f *testing.F) {
	f.Add([]byte{0, 0, 0, 0, 0, 1, 7, 0, 0, 0, 0, 0, 1, 8})
	f.Add([]byte{0, 0, 0, 9, 0, 1, 7})
	f.Add([]byte{0, 0, 0, 0, 255, 255})
	f.Fuzz(func(t *testing.T, in []byte) {
		synctest.Test(t, func(t *testing.T) {
			a, b := net.Pipe()
			s := Accept(b)
			defer s.Close()
			go func() { a.Write(in); a.Close() }()
			time.AfterFunc(time.Minute, s.Abort)
			if out, _ := io.ReadAll(s); len(out) > max(len(in)-headerSize, 0) {
				t.Errorf("%d bytes of %d", len(out), len(in))
			}
		})
	})
}
