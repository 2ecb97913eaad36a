//go:build slow && linux

package main

import (
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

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
	c := newCluster(t, "meshctl", 2, false)
	c.addProvider("p")
	c.addTenant("t", 100)
	old := c.run("t", "submit", c.module("hello", meshtest.Guest{Says: "hello\n"}.Wasm()), "-o", "name")
	service := c.run("t", "submit", c.module("service", meshtest.CountingService(0)), "--service", "--max-total", "90",
		"--timeout", "2m", "-o", "name")
	cl := c.observer()
	var leases []wire.OpenRow
	c.until("the service's lease", func() bool {
		leases = c.entries(cl, wire.QueryRequest{Kind: record.TypeLease})
		return len(leases) == 2
	})
	c.stopNode(c.nameOf(leases[1].By()), syscall.SIGKILL)
	c.run("t", "job", "cancel", service)
	c.run("t", "job", "get", service)
	if logs := c.run("t", "job", "logs", old); logs != "hello" {
		t.Errorf("the earlier job's logs are %q", logs)
	}
	if locked := (100*record.Credit - c.free("t")) / record.Credit; locked != 0 {
		t.Errorf("%d of 100 credits are locked", locked)
	}
}

// Gateway b must take a funded tenant's jobs if a dies just after b's restart. Which keeper b then reads the log from
// is a matter of timing; TestGatewayOutlivesTheKeeperThatItFollows in mesh/node covers the loss of that keeper.
//
// Slow: It runs three keepers and a provider as processes, and waits for failover in real time.
func TestSecondGatewayTakesJobs(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "meshctl", 2, false)
	c.addProvider("p")
	c.addTenant("t", 1000)
	hello := c.module("hello", meshtest.Guest{Says: "hello\n"}.Wasm())
	c.run("t", "submit", hello)
	c.stopNode("b", syscall.SIGTERM)
	c.startNode("b")
	c.run("a", "account", "deposit", c.run("t", "key", "show", "-o", "name"), "1", "--external", "later")
	c.stopNode("a", syscall.SIGKILL)
	for range 8 {
		c.run("t", "submit", hello)
	}
}

// nameOf returns the party that runs a node.
func (c *cluster) nameOf(id record.NodeID) string {
	for name, p := range c.parties {
		if p.node != nil && p.args != nil && c.run(name, "key", "show", "--node", "-o", "name") == id.String() {
			return name
		}
	}
	c.Fatalf("no running party has node %s", id.Short())
	return ""
}

// TestRollingUpgrade makes a mesh with the meshctl in IDLEMESH_OLD, and upgrades it one party at a time under load.
//
// Slow: It restarts each process of a mesh under load.
func TestRollingUpgrade(t *testing.T) {
	old := os.Getenv("IDLEMESH_OLD")
	if old == "" {
		t.Skip("requires IDLEMESH_OLD: see .ci/chaos")
	}
	c := newCluster(t, old, 2, false)
	c.addProvider("p1")
	c.addProvider("p2")
	c.addTenant("t1", 1000)
	c.addTenant("t2", 1000)
	upgrade := func(name string) {
		p := c.party(name)
		c.mu.Lock()
		p.binary = "meshctl"
		c.mu.Unlock()
		if p.node != nil {
			c.stopNode(name, syscall.SIGTERM)
			c.startNode(name)
		}
		time.Sleep(3 * time.Second)
	}
	// An old release that already has the latest feature level leaves mesh upgrade nothing to refuse.
	var levels struct {
		Level  int
		Latest int `json:"latest_level"`
	}
	c.party("new").binary = "meshctl"
	c.run("new", "mesh", "join", c.join)
	c.decode(&levels, "new", "mesh", "upgrade", "--dry-run")
	load := c.startLoad(map[string]int{"t1": 1, "t2": 1})
	var long sync.WaitGroup
	for _, name := range []string{"t1", "c", "p1", "a", "b", "p2"} {
		if levels.Level < levels.Latest && c.parties["t1"].binary != old && c.parties["a"].binary != old {
			if _, err := c.try("a", "mesh", "upgrade"); err == nil {
				t.Fatalf("the mesh was upgraded while %s ran the old release", name)
			}
		}
		long.Go(func() { load.submit("t2", load.long) })
		upgrade(name)
	}
	long.Wait()
	upgrade("t2")
	c.until("the upgrade", func() bool {
		_, err := c.try("a", "mesh", "upgrade")
		return err == nil
	})
	// Only the upgraded mesh survives the loss of a gateway.
	time.Sleep(2 * time.Second)
	long.Go(func() { load.submit("t2", load.long) })
	time.Sleep(2 * time.Second)
	c.stopNode("a", syscall.SIGKILL)
	long.Wait()
	done, failed := load.stop()
	t.Logf("%d submits, %d failed, %d billed", done, len(failed), c.checkLedger(c.observer(), "t1"))
	for _, err := range failed[:min(len(failed), 20)] {
		t.Error(err)
	}
}
