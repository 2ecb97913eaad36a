//go:build slow

package node_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// TestKilledLeader repeatedly kills the leader's process while credits are being deposited. Every acknowledged
// deposit must appear in the log exactly once, at the index given in its acknowledgement, and be covered by a tree
// head that two keepers signed. Set IDLEMESH_MINUTES=5 to run for five minutes.
//
// Slow: This campaign repeatedly kills the leader among three keeper processes.
func TestKilledLeader(t *testing.T) {
	kills, pause := 2, time.Second
	if s := os.Getenv("IDLEMESH_MINUTES"); s != "" {
		d, err := time.ParseDuration(s + "m")
		if err != nil {
			t.Fatal(err)
		}
		kills, pause = int(d/(5*time.Second)), 2500*time.Millisecond
	} else if testing.Short() {
		t.Skip("starts processes")
	}
	s := threeKeepers(t)
	c := s.keepersClient()
	ctx, stop := context.WithCancel(t.Context())
	acked := map[uint64]string{} // maps each acknowledged deposit's log index to its external reference
	var (
		mu     sync.Mutex
		killed time.Time
		worst  time.Duration
		work   sync.WaitGroup
	)
	for n := range 4 {
		work.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				name, from := fmt.Sprint(n, "/", i), time.Now()
				at, err := c.Deposit(t.Context(), c.ID(), 1, name)
				for ; wire.Is(err, wire.Unavailable); at, err = c.Deposit(t.Context(), c.ID(), 1, name) {
					time.Sleep(10 * time.Millisecond)
				}
				if err != nil {
					t.Errorf("deposit %s: %v", name, err)
					return
				}
				mu.Lock()
				if acked[at.Index] != "" {
					t.Errorf("deposits %s and %s are both entry %d", acked[at.Index], name, at.Index)
				}
				acked[at.Index] = name
				if !killed.IsZero() && from.After(killed) {
					worst, killed = max(worst, time.Since(killed)), time.Time{}
				}
				mu.Unlock()
			}
		})
	}
	for range kills {
		time.Sleep(pause)
		p := s.leader(c)
		mu.Lock()
		killed = time.Now()
		mu.Unlock()
		p.end(syscall.SIGKILL)
		time.Sleep(pause)
		s.start(p)
	}
	stop()
	work.Wait()
	s.compare(c, acked)
	t.Logf("%d kills, %d deposits; longest write outage %v", kills, len(acked), worst)
}

// threeKeepers starts a mesh of three keeper processes.
func threeKeepers(t *testing.T) *keeperCluster {
	t.Helper()
	s := &keeperCluster{cluster: &cluster{t: t, gate: &process{}}}
	tenant := s.newProcess()
	s.dir, s.tenant = tenant.dir, tenant.key
	m := record.Mesh{
		Name: "three", Quorum: 2, Mint: s.tenant.PublicKey(), Params: record.DefaultParams(),
		Created: record.At(time.Now()), Level: record.LatestLevel,
	}
	for range 3 {
		pc, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		addr := pc.LocalAddr().String()
		if err := pc.Close(); err != nil {
			t.Fatal(err)
		}
		p := s.newProcess(roleEnv+"=keeper", listenEnv+"="+addr)
		s.all = append(s.all, p)
		m.Keepers = append(m.Keepers, record.Member{Key: p.key.PublicKey(), Addr: addr})
	}
	m.Gateways = m.Keepers[:1]
	var err error
	if s.mesh, err = record.Sign(s.all[0].key, m); err != nil {
		t.Fatal(err)
	}
	for _, p := range s.all {
		s.start(p)
	}
	return s
}

// A keeperCluster is a cluster that consists only of keepers.
type keeperCluster struct {
	*cluster
	all []*process
}

func (s *keeperCluster) keepersClient() *client.Client {
	s.t.Helper()
	c, err := client.Dial(s.t.Context(), s.tenant, s.mesh, client.Config{})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	return c
}

// leader waits for a leader to be elected and returns its process.
func (s *keeperCluster) leader(c *client.Client) *process {
	s.t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		for k, err := range c.Keepers(s.t.Context()) {
			for _, p := range s.all {
				if err == nil && k.Leads && k.Up && p.key.ID() == k.ID {
					return p
				}
			}
		}
	}
	s.t.Fatal("no leader was elected")
	return nil
}

// The compare method checks the log against the deposits that were acknowledged.
func (s *keeperCluster) compare(c *client.Client, acked map[uint64]string) {
	s.t.Helper()
	seen := map[string]bool{}
	for row, err := range c.Query(s.t.Context(), wire.QueryRequest{}) {
		if err != nil {
			s.t.Fatal(err)
		}
		e, err := record.Open[record.Entry](row.Entry)
		if err != nil {
			s.t.Fatal(err)
		}
		name := e.Value.Deposit.External
		if name != acked[row.Index] || seen[name] {
			s.t.Errorf("entry %d is deposit %s, acknowledged was %q", row.Index, name, acked[row.Index])
		}
		seen[name] = true
	}
	if len(seen) != len(acked) {
		s.t.Errorf("%d entries, %d were acknowledged", len(seen), len(acked))
	}
	if _, err := c.Prove(s.t.Context(), uint64(len(seen)-1)); err != nil {
		s.t.Error(err)
	}
}
