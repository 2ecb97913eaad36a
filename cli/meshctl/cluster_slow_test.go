//go:build slow && linux

package main

import (
	"fmt"
	"os"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/proctest"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// A cluster is a mesh of three keepers, whose ledger a test can inspect.
type cluster struct {
	*proctest.Mesh
	addrs [3]string // of the keepers a, b and c
}

// newCluster starts the keepers a, b and c. The first of them are also gateways, and a's home holds the mint's key.
func newCluster(m *proctest.Mesh, gateways int, changes ...func(*record.Params)) *cluster {
	c := &cluster{Mesh: m, addrs: [3]string{proctest.Addr(m), proctest.Addr(m), proctest.Addr(m)}}
	c.Init("a", "--addr", c.addrs[0], "--gateways", fmt.Sprint(gateways), "--simulated",
		"--keeper", c.NewMember("b", c.addrs[1]), "--keeper", c.NewMember("c", c.addrs[2]))
	for _, change := range changes {
		c.changeParams(change)
	}
	for i, name := range []string{"a", "b", "c"} {
		args := []string{"--keeper", "--join", c.Join}
		if i < gateways {
			args = append(args, "--gateway")
		}
		c.StartNode(name, args...)
	}
	c.AwaitOutput("leads", "a", "mesh", "keeper", "list")
	return c
}

// changeParams signs the mesh file again before any node has started, with parameters that `mesh init` cannot set.
func (c *cluster) changeParams(change func(*record.Params)) {
	home := c.Path("a")
	m, err := localnode.ReadMesh(localnode.CurrentMesh(home))
	c.Check(err)
	host, err := identity.Open(localnode.NodeKeyFile(home))
	c.Check(err)
	change(&m.Value.Params)
	c.Check(os.Remove(localnode.MeshFile(home)))
	c.Check(localnode.InitMesh(home, host, m.Value, true))
	c.ReadJoin("a")
}

func (c *cluster) addProvider(name string) {
	c.StartNode(name, "--provider", "--join", c.Join, "--device", "sim:rtx4090", "--floor", "0.4", "--slots", "4")
}

// observer returns a client with a key of its own, for reading the ledger.
func (c *cluster) observer() *client.Client {
	m, err := localnode.ReadMesh(localnode.CurrentMesh(c.Path("a")))
	c.Check(err)
	cl, err := client.Dial(c.Context(), meshtest.NewKey(c), m, client.Config{})
	c.Check(err)
	c.Cleanup(func() { cl.Close() })
	return cl
}

func (c *cluster) entries(cl *client.Client, q wire.QueryRequest) (list []wire.OpenRow) {
	c.Check(client.Retry(c.Context(), func() error {
		list = nil
		for e, err := range cl.Entries(c.Context(), q) {
			if err != nil {
				return err
			}
			list = append(list, e)
		}
		return nil
	}))
	return list
}

// checkLedger waits until every job has ended, and checks that each task was paid at most once. It returns the number
// of finished jobs whose bill was not zero.
func (c *cluster) checkLedger(cl *client.Client, verifier string) (billed int) {
	var all []wire.OpenRow
	c.Until("every escrow to close", func() bool {
		all = c.entries(cl, wire.QueryRequest{})
		open := 0
		for _, e := range all {
			if v := e.Value; v.Job != nil {
				open++
			} else if v.Close != nil || v.Settle != nil && v.Settle.Last {
				open--
			}
		}
		return open == 0
	})
	paid := map[string]bool{}
	for _, e := range all {
		if s := e.Value.Settle; s != nil && s.Receipt.Value.End.Paid() {
			task := fmt.Sprint(s.Receipt.Value.Job, s.Receipt.Value.Shard)
			if paid[task] {
				c.Errorf("task %s was paid twice", task)
			}
			paid[task] = true
			if s.Last && s.Voucher.Value.Amount > 0 {
				billed++
			}
		}
	}
	c.Run(verifier, "ledger", "verify")
	return billed
}
