package node_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox/trace"
)

// A storeService is a running meshtest.DeviceStore, and the request that it should hold.
type storeService struct {
	*durableService
	last   []byte
	refuse atomic.Bool // the first provider transfers no message
}

func startStore(t *testing.T) *storeService {
	providers := []*meshtest.Node{cpuSeller(1, meshtest.Call.Honest), cpuSeller(20, meshtest.Call.Honest)}
	for _, n := range providers {
		n.Config.Workers.Device = "cpu"
	}
	s := new(storeService)
	providers[0].Config.Network.Intercept = func(_ string, next transport.Handler) transport.Handler {
		return func(ctx context.Context, from record.NodeID, stream io.ReadWriteCloser) {
			next(ctx, from, noTransfers{stream, &s.refuse})
		}
	}
	m := meshtest.New(t, providers...)
	s.durableService = &durableService{t: t, m: m, c: m.FundedClient()}
	s.job = submit(t, s.c, client.Request{Module: meshtest.DeviceStore(2 << 20), MaxPrice: meshtest.Price, Retries: 3})
	return s
}

type noTransfers struct {
	io.ReadWriteCloser
	on *atomic.Bool
}

func (s noTransfers) Read(p []byte) (int, error) {
	n, err := s.ReadWriteCloser.Read(p)
	if s.on.Load() && bytes.Contains(p[:n], []byte("transfer-message")) {
		return 0, io.EOF
	}
	return n, err
}

func (s *storeService) store(size int) {
	s.t.Helper()
	request := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(s.calls)}).Read(request)
	s.calls++
	want := binary.LittleEndian.AppendUint64(slices.Clone(s.last[:size%2*len(s.last)]), s.calls)
	if got := orFatal(s.c.Call(s.t.Context(), s.job, request))(s.t); !bytes.Equal(got, want) {
		s.t.Fatalf("call %d has a wrong reply of %d bytes, want %d", s.calls, len(got), len(want))
	}
	s.last = request
}

func TestLargeMessagesSurviveALossAndAreChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startStore(t)
		const edge = trace.MaxInline
		sizes := []int{2, 1, edge - 8, edge, edge - 7, 3, edge + 1, edge + 2, 1<<20 + 1, 5}
		for round := range 3 {
			for _, size := range sizes {
				s.store(size)
				time.Sleep(time.Second)
			}
			if round == 1 {
				s.m.Sellers[0].Crash()
			}
		}
		if path := s.c.ServicePaths(s.job)[0].Path; path != "direct" {
			t.Errorf("the calls take the path %q", path)
		}
		s.endWithPassedChecks()
	})
}

func (s *storeService) endWithPassedChecks() {
	s.t.Helper()
	results, _ := s.end()
	isFailure := func(r record.CheckResult) bool { return r != record.CheckPassed }
	if len(results) < 2 || slices.ContainsFunc(results, isFailure) {
		s.t.Errorf("the checks have the results %v", results)
	}
}

// The call is in the snapshot, so it must not run again. Its reply therefore has to move with the snapshot, and
// the check of the next lease needs it too.
func TestLargeReplyOutlivesItsProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startStore(t)
		s.store(1 << 20)
		s.refuse.Store(true)
		time.AfterFunc(20*time.Second, func() {
			s.m.Sellers[0].Crash()
		})
		begin := time.Now()
		s.store(1)
		if time.Since(begin) < 20*time.Second {
			t.Error("the first provider has sent the reply")
		}
		s.store(1)
		time.Sleep(20 * time.Second)
		s.endWithPassedChecks()
	})
}

func TestRequestBeyondTheLimitIsRefusedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startStore(t)
		s.store(1)
		begin := time.Now()
		_, err := s.c.Call(t.Context(), s.job, make([]byte, client.MaxDurableMessage+1))
		if !wire.Is(err, wire.Invalid) || !strings.Contains(err.Error(), "1 GiB") || time.Since(begin) > 0 {
			t.Errorf("after %v: %v", time.Since(begin), err)
		}
		s.store(1)
	})
}
