package node_test

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/sandboxtest"
	"idlemesh/sandbox/worker"
)

// TestMain lets tests re-execute the test binary as a child process, which then acts as a sandbox worker or as a
// member of a test cluster.
func TestMain(m *testing.M) {
	if slices.Equal(os.Args, sandbox.Args) {
		if err := worker.Main(context.Background()); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	if role := os.Getenv(roleEnv); role != "" {
		if err := runRole(role); err != nil {
			fmt.Fprintln(os.Stderr, role+":", err)
			os.Exit(1)
		}
		return
	}
	// Run six tests at a time, even on a machine with few cores. The parallel tests spend most of their time waiting
	// for timeouts.
	_ = flag.Set("test.parallel", "6")
	// Each test builds and discards a whole mesh, so a larger heap saves many collections.
	debug.SetGCPercent(400)
	os.Exit(m.Run())
}

// A solo is a test mesh in single-node mode. It has one node with all roles, and one tenant whose key can also issue
// credits.
type solo struct {
	dir    string
	tenant identity.Key
	key    identity.Key
	mesh   record.Signed[record.Mesh]
	*client.Client
	stop func()
}

// start starts the node and connects a client. Calling s.stop shuts down the node and the client.
func (s *solo) start(t testing.TB, c node.Config) {
	t.Helper()
	c.Gateway, c.Provider, c.Keeper = true, true, true
	s.startRoles(t, c)
}

// startRoles is like start, but enables only the roles that c names. It returns the node's address.
func (s *solo) startRoles(t testing.TB, c node.Config) map[record.NodeID]string {
	t.Helper()
	c.Dir = s.dir
	n, stop := runNode(t, s.key, s.mesh, c)
	addrs := map[record.NodeID]string{n.ID(): n.Addr().String()}
	var err error
	if s.Client, err = client.Dial(t.Context(), s.tenant, s.mesh, client.Config{Addrs: addrs}); err != nil {
		t.Fatal(err)
	}
	s.stop = func() {
		s.Client.Close()
		stop()
	}
	return addrs
}

// runNode runs a node that logs its warnings to the test, until the returned function is called.
func runNode(t testing.TB, key identity.Key, m record.Signed[record.Mesh], c node.Config) (_ *node.Node, stop func()) {
	t.Helper()
	c.Log = slog.New(slog.NewTextHandler(testWriter{t}, &slog.HandlerOptions{Level: slog.LevelWarn}))
	n, err := node.Open(key, m, c)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()
	return n, func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

type testWriter struct{ testing.TB }

func (w testWriter) Write(b []byte) (int, error) {
	w.TB.Log(string(bytes.TrimSpace(b)))
	return len(b), nil
}

func newSolo(t testing.TB) *solo {
	t.Helper()
	s := &solo{dir: t.TempDir(), tenant: newKey(t), key: newKey(t)}
	var err error
	if s.mesh, err = node.Solo(s.key, s.tenant.PublicKey(), time.Now()); err != nil {
		t.Fatal(err)
	}
	return s
}

func newKey(t testing.TB) identity.Key {
	t.Helper()
	k, err := identity.New()
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// TestOneJob runs a job from submission to payment on a single node that has all roles. It uses real components: QUIC
// over loopback, a Wasm module in a worker process, and a ledger on disk.
func TestOneJob(t *testing.T) {
	s := newSolo(t)
	s.start(t, node.Config{Workers: sandbox.Config{Device: "sim:rtx4090"}})
	defer s.stop()
	ctx := t.Context()
	if _, err := s.Deposit(ctx, s.tenant.ID(), 5*record.Credit, "test"); err != nil {
		t.Fatal(err)
	}
	in, err := s.Submit(ctx, client.Request{Module: sandboxtest.Example(t, "hello"), Args: []string{"x"}})
	if err != nil {
		t.Fatal(err)
	}
	kinds, settled := follow(t, s.Client, in.Job)
	want := []wire.Kind{wire.Opened, wire.Auctioned, wire.Leased, wire.Settled, wire.Ended}
	if !slices.Equal(kinds, want) {
		t.Errorf("events %v, want %v", kinds, want)
	}
	r := settled.Receipt.Value
	price := account.Price(record.LatestLevel, record.Credit/2, r.Usage.Work)
	if r.End != record.Exited || r.Exit != 0 || settled.Price != price {
		t.Errorf("receipt %+v, price %v", r, settled.Price)
	}
	m, err := s.Manifest(ctx, r)
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	if err := s.Read(ctx, m.Stdout, 0, &out, nil); err != nil || !bytes.Contains(out.Bytes(), []byte("hello")) {
		t.Errorf("stdout %q, %v", out.String(), err)
	}
	if _, err := s.Prove(ctx, settled.Entry); err != nil {
		t.Errorf("proof: %v", err)
	}
	b, err := s.Balance(ctx, s.tenant.ID())
	if err != nil || b.Free+settled.Price != 5*record.Credit {
		t.Errorf("balance %v + paid %v, %v", b.Free, settled.Price, err)
	}
	if b, err = s.Balance(ctx, s.key.ID()); err != nil || b.Earned != settled.Price {
		t.Errorf("earned %v of %v, %v", b.Earned, settled.Price, err)
	}
}

// The follow helper watches a job until it ends. It returns the kinds of the events that it saw, and the settlement
// event.
func follow(t testing.TB, c *client.Client, job record.Ref) (kinds []wire.Kind, settled wire.JobEvent) {
	t.Helper()
	for e, err := range c.Watch(t.Context(), job, false) {
		if err != nil {
			t.Fatal(err)
		}
		if e.Err != nil {
			t.Errorf("ended with %v", e.Err)
		}
		if e.Kind == wire.Settled {
			settled = e
		}
		if e.Kind != wire.Progress && e.Kind != wire.Waiting {
			kinds = append(kinds, e.Kind)
		}
	}
	if settled.Receipt == nil {
		t.Fatal("ended without a receipt")
	}
	return kinds, settled
}
