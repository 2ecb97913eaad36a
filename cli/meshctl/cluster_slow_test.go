//go:build slow && linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"idlemesh/cli/localnode"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// A cluster is a mesh of real processes on the loopback interface. Each party has a name, which is also its home.
type cluster struct {
	*testing.T
	dir, join string
	port      int
	isolate   bool // give each party a Unix group, a file system and a clock of its own, so that faults can hit it

	mu      sync.Mutex
	parties map[string]*party
	binary  string // program of parties that are added from now on
}

type party struct {
	binary string
	group  uint32
	args   []string // of node run
	node   *exec.Cmd
}

// newCluster starts the keepers a, b and c. The first of them are also gateways, and a's home holds the mint's key.
func newCluster(t *testing.T, binary string, gateways int, isolate bool, changes ...func(*record.Params)) *cluster {
	c := &cluster{T: t, dir: t.TempDir(), port: 10_000 + rand.IntN(9_000), isolate: isolate, binary: binary,
		parties: map[string]*party{}}
	t.Cleanup(c.stopAll)
	init := []string{"mesh", "init", "--addr", c.addr(0), "--gateways", fmt.Sprint(gateways), "--simulated"}
	for i, name := range []string{"b", "c"} {
		init = append(init, "--keeper", c.nodeKey(name)+"@"+c.addr(i+1))
	}
	c.run("a", init...)
	for _, change := range changes {
		c.changeParams(change)
	}
	var shown struct{ Join string }
	c.decode(&shown, "a", "mesh", "show")
	c.join = shown.Join
	for i, name := range []string{"a", "b", "c"} {
		args := []string{"--keeper", "--join", c.join}
		if i < gateways {
			args = append(args, "--gateway")
		}
		c.startNode(name, args...)
	}
	c.until("a leader", func() bool {
		out, _ := c.try("a", "mesh", "keeper", "list")
		return strings.Contains(out, "leads")
	})
	return c
}

// changeParams signs the mesh file again before any node has started, with parameters that `mesh init` cannot set.
func (c *cluster) changeParams(change func(*record.Params)) {
	home := filepath.Join(c.dir, "a")
	m, err := localnode.ReadMesh(localnode.CurrentMesh(home))
	c.check(err)
	host, err := identity.Open(localnode.NodeKeyFile(home))
	c.check(err)
	change(&m.Value.Params)
	c.check(os.Remove(localnode.MeshFile(home)))
	c.check(localnode.InitMesh(home, host, m.Value, true))
}

func (c *cluster) addr(i int) string { return fmt.Sprint("127.0.0.1:", c.port+i) }

func (c *cluster) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) party(name string) *party {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.parties[name] == nil {
		c.parties[name] = &party{binary: c.binary, group: uint32(40_000 + len(c.parties))}
		if c.isolate {
			c.mountHome(name)
		}
	}
	return c.parties[name]
}

func (c *cluster) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	p := c.party(name)
	c.mu.Lock()
	defer c.mu.Unlock()
	cmd := exec.CommandContext(ctx, p.binary, append([]string{"--home", filepath.Join(c.dir, name)}, args...)...)
	cmd.Dir, cmd.SysProcAttr = c.dir, &syscall.SysProcAttr{}
	if c.isolate {
		cmd.SysProcAttr.Credential = &syscall.Credential{Gid: p.group}
		cmd.Env = append(os.Environ(), "IDLEMESH_CLOCK_OFFSET_FILE="+c.clockFile(name))
	}
	return cmd
}

// try runs a command to its end and returns its stdout. The error includes its stderr.
func (c *cluster) try(name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	cmd := c.command(ctx, name, args...)
	cmd.Stderr = new(bytes.Buffer)
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %q: %w: %s", name, args, err, cmd.Stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (c *cluster) run(name string, args ...string) string {
	c.Helper()
	out, err := c.try(name, args...)
	c.check(err)
	return out
}

func (c *cluster) decode(v any, name string, args ...string) {
	c.Helper()
	c.check(json.Unmarshal([]byte(c.run(name, append(args, "-o", "json")...)), v))
}

func (c *cluster) nodeKey(name string) string {
	var key struct {
		Public string `json:"public_key"`
	}
	c.decode(&key, name, "key", "new", "--node")
	return key.Public
}

func (c *cluster) until(what string, done func() bool) {
	c.Helper()
	for end := time.Now().Add(2 * time.Minute); !done(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			c.Fatalf("timed out waiting for %s", what)
		}
	}
}

func (c *cluster) logFile(name string) *os.File {
	f, err := os.OpenFile(filepath.Join(c.dir, name+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	c.check(err)
	return f
}

// startNode runs a party's node and waits until it has started. Without arguments, it repeats the previous ones.
func (c *cluster) startNode(name string, args ...string) {
	p, log := c.party(name), c.logFile(name)
	defer log.Close()
	if len(args) > 0 {
		p.args = args
	}
	starts := func() int {
		b, _ := os.ReadFile(log.Name())
		return bytes.Count(b, []byte("started"))
	}
	before := starts()
	p.node = c.command(context.Background(), name, append([]string{"node", "run"}, p.args...)...)
	p.node.Stderr = log
	c.check(p.node.Start())
	c.until(name+" to start", func() bool { return starts() > before })
}

// stopNode sends a signal to a party's node and waits for it to exit.
func (c *cluster) stopNode(name string, signal syscall.Signal) {
	if p := c.party(name); p.node != nil {
		p.node.Process.Signal(signal)
		p.node.Wait()
		p.node = nil
	}
}

func (c *cluster) stopAll() {
	for name := range c.parties {
		c.stopNode(name, syscall.SIGKILL)
		if log, _ := os.ReadFile(filepath.Join(c.dir, name+".log")); c.Failed() && len(log) > 0 {
			c.Logf("log of %s:\n%s", name, log[max(0, len(log)-6000):])
		}
	}
}

func (c *cluster) addProvider(name string) {
	c.startNode(name, "--provider", "--join", c.join, "--device", "sim:rtx4090", "--floor", "0.4", "--slots", "4")
}

func (c *cluster) addTenant(name string, credits int) {
	c.run(name, "mesh", "join", c.join)
	c.run("a", "account", "deposit", c.run(name, "key", "show", "-o", "name"), fmt.Sprint(credits), "--external", name)
}

// module writes a module into the commands' working directory and returns its file name.
func (c *cluster) module(name string, wasm []byte) string {
	c.check(os.WriteFile(filepath.Join(c.dir, name+".wasm"), wasm, 0o600))
	return name + ".wasm"
}

func (c *cluster) free(tenant string) record.Amount {
	var b wire.BalanceReply
	c.decode(&b, tenant, "account", "show")
	return b.Free
}

// observer returns a client with a key of its own, for reading the ledger.
func (c *cluster) observer() *client.Client {
	m, err := localnode.ReadMesh(localnode.CurrentMesh(filepath.Join(c.dir, "a")))
	c.check(err)
	cl, err := client.Dial(c.Context(), meshtest.NewKey(c), m, client.Config{})
	c.check(err)
	c.Cleanup(func() { cl.Close() })
	return cl
}

func (c *cluster) entries(cl *client.Client, q wire.QueryRequest) (list []wire.OpenRow) {
	c.check(client.Retry(c.Context(), func() error {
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
	c.until("every escrow to close", func() bool {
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
	c.run(verifier, "ledger", "verify")
	return billed
}
