//go:build slow && linux

package main

import (
	"sync"
	"syscall"
	"testing"
	"time"

	"idlemesh/cli/internal/proctest"
	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// The gateway of a running job is gone for good. Through the other gateway, the tenant can see and cancel the job, read
// the logs of an earlier one, and get its escrow back.
//
// Slow: It runs three keepers and a provider as processes, and waits for failover in real time.
func TestEscrowOutlivesItsGateway(t *testing.T) {
	t.Parallel()
	c := newCluster(proctest.New(t), 2)
	c.addProvider("p")
	c.AddTenant("t", 100)
	old := c.Run("t", "submit", c.WriteFile("hello.wasm", meshtest.Guest{Says: "hello\n"}.Wasm()), "-o", "name")
	counter := c.WriteFile("service.wasm", meshtest.CountingService(0))
	service := c.Run("t", "submit", counter, "--service", "--max-total", "90", "--timeout", "2m", "-o", "name")
	cl := c.observer()
	var leases []wire.OpenRow
	c.Until("the service's lease", func() bool {
		leases = c.entries(cl, wire.QueryRequest{Kind: record.TypeLease})
		return len(leases) == 2
	})
	c.StopNode(c.nameOf(leases[1].By()), syscall.SIGKILL)
	c.Run("t", "job", "cancel", service)
	c.Run("t", "job", "get", service)
	if logs := c.Run("t", "job", "logs", old); logs != "hello" {
		t.Errorf("the earlier job's logs are %q", logs)
	}
	if locked := (100*record.Credit - c.Free("t")) / record.Credit; locked != 0 {
		t.Errorf("%d of 100 credits are locked", locked)
	}
}

// Gateway b must take a funded tenant's jobs if a dies just after b's restart. Which keeper b then reads the log from
// is a matter of timing; TestGatewayOutlivesTheKeeperThatItFollows in mesh/node covers the loss of that keeper.
//
// Slow: It runs three keepers and a provider as processes, and waits for failover in real time.
func TestSecondGatewayTakesJobs(t *testing.T) {
	t.Parallel()
	c := newCluster(proctest.New(t), 2)
	c.addProvider("p")
	c.AddTenant("t", 1000)
	hello := c.WriteFile("hello.wasm", meshtest.Guest{Says: "hello\n"}.Wasm())
	c.Run("t", "submit", hello)
	c.StopNode("b", syscall.SIGTERM)
	c.StartNode("b")
	c.Run("a", "account", "deposit", c.Account("t"), "1", "--external", "later")
	c.StopNode("a", syscall.SIGKILL)
	for range 8 {
		c.Run("t", "submit", hello)
	}
}

// nameOf returns the party that runs a node.
func (c *cluster) nameOf(id record.NodeID) string {
	for _, name := range c.Running() {
		if c.NodeID(name) == id.String() {
			return name
		}
	}
	c.Fatalf("no running party has node %s", id.Short())
	return ""
}

// TestRollingUpgrade makes a mesh with the release, and upgrades it one party at a time under load. A service
// sleeps through that, and keeps its state.
//
// Slow: It waits for the service to fall asleep, and restarts each process of a mesh under load.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	old := proctest.Release(t)
	proctest.Isolate(t, func() { upgradeFrom(t, old) })
}

func upgradeFrom(t *testing.T, old string) {
	m := proctest.New(t)
	m.Program = old
	c := newCluster(m, 2)
	c.addProvider("p1")
	c.addProvider("p2")
	c.AddTenant("t1", 1000)
	c.AddTenant("t2", 1000)
	counter := c.WriteFile("counter.wasm", meshtest.DurableCounter(1))
	service := c.Run("t2", "submit", counter, "--service", "--max-total", "10", "-o", "name")
	c.Run("t2", "call", service, "--data", "before")
	time.Sleep(wire.SleepAfter)
	c.AwaitOutput("asleep", "t2", "job", "get", service)
	upgraded := map[string]bool{}
	upgrade := func(name string) {
		c.SetProgram(name, proctest.Meshctl(t))
		upgraded[name] = true
		if c.Node(name) != nil {
			c.StopNode(name, syscall.SIGTERM)
			c.StartNode(name)
		}
		time.Sleep(3 * time.Second)
	}
	// An old release that already has the latest feature level leaves mesh upgrade nothing to refuse.
	var levels struct {
		Level  int
		Latest int `json:"latest_level"`
	}
	c.SetProgram("new", proctest.Meshctl(t))
	c.Run("new", "mesh", "join", c.Join)
	c.Decode(&levels, "new", "mesh", "upgrade", "--dry-run")
	load := c.startLoad(map[string]int{"t1": 1, "t2": 1}, lightLoadPause)
	var long sync.WaitGroup
	for _, name := range []string{"t1", "c", "p1", "a", "b", "p2"} {
		if levels.Level < levels.Latest && upgraded["a"] {
			if _, err := c.Try("a", "mesh", "upgrade"); err == nil {
				t.Fatalf("the mesh was upgraded while %s ran the old release", name)
			}
		}
		long.Go(func() { load.submit("t2", load.long) })
		upgrade(name)
	}
	long.Wait()
	c.AddTenant("released", 10)
	c.Fund("new", 10)
	c.CompareJSON("released", "new")
	upgrade("t2")
	c.Retry("a", "mesh", "upgrade")
	if reply := c.Run("t2", "call", service, "--data", "after"); reply != "\x02\x00\x00\x00\x00\x00\x00\x00after" {
		t.Errorf("the service answers its second call with %q", reply)
	}
	c.Run("t2", "job", "cancel", service)
	// The upgraded mesh must survive the loss of a gateway.
	time.Sleep(2 * time.Second)
	long.Go(func() { load.submit("t2", load.long) })
	time.Sleep(2 * time.Second)
	c.StopNode("a", syscall.SIGKILL)
	long.Wait()
	done, failed := load.stop()
	t.Logf("%d submits, %d failed, %d billed", done, len(failed), c.checkLedger(c.observer(), "t1"))
	for _, err := range failed[:min(len(failed), 20)] {
		t.Error(err)
	}
}
