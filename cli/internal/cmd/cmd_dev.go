package cmd

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// devNodes lists the simulated GPU providers that `meshctl dev` starts. The first node is also the gateway and the
// keeper (ledger replica).
var devNodes = [...]struct{ name, device, floor, region string }{
	{"node-1", "sim:rtx4090", "0.300", "eu-de"},
	{"node-2", "sim:rtx3060", "0.030", "eu-fr"},
	{"node-3", "sim:t4", "0.012", "us-east"},
}

// devStartTimeout limits how long `dev` waits for all nodes to offer their devices.
const devStartTimeout = 30 * time.Second

func (t commands) devCommand() *cli.Command {
	return &cli.Command{
		Name: "dev", Usage: "Run a local three-node mesh with simulated GPUs until Ctrl-C",
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:  "dir",
				Usage: "Store the mesh's state in `DIR`; existing state is reused (default: a new temporary directory)",
			},
		},
		Description: "meshctl dev\nmeshctl dev --dir ./dev",
		Action:      term.NoOperands(t.dev),
	}
}

// A devMesh is a local development mesh, stored as one home directory for each node and one for a tenant.
type devMesh struct {
	dir      string
	mesh     localnode.SignedMesh
	ids      []record.NodeID
	mint     identity.Key
	tenant   identity.Key
	children []*child
}

func (d *devMesh) home(name string) string { return filepath.Join(d.dir, name) }

func (t commands) dev(c *cli.Context) (err error) {
	d := &devMesh{dir: c.String("dir")}
	if d.dir == "" {
		d.dir, err = os.MkdirTemp("", "idlemesh-dev-")
	} else {
		d.dir, err = filepath.Abs(d.dir)
	}
	if err == nil {
		err = d.prepare()
	}
	if err != nil {
		return fmt.Errorf("dev: %w", err)
	}
	handover.Report(c.Context, "dev", d.dir)
	defer func() {
		d.stop()
		fmt.Fprintf(t.Err,
			"stopped; the mesh's state is in %s. Resume it with meshctl dev --dir %[1]s, or delete it with rm -r %[1]s\n", d.dir)
	}()
	out := &sharedWriter{w: t.Err}
	for i, n := range devNodes {
		args := []string{
			"--home", d.home(n.name), "node", "run", "--provider", "--device", n.device, "--floor",
			n.floor, "--region", n.region,
		}
		if i == 0 {
			args = append(args, "--gateway", "--keeper")
		}
		ch, err := startChild(n.name, args, out)
		if err != nil {
			return fmt.Errorf("dev: %w", err)
		}
		d.children = append(d.children, ch)
	}
	nodes, err := d.ready(c.Context)
	if err != nil {
		return err
	}
	if err := t.devTable(c, d, nodes); err != nil {
		return err
	}
	t.printDevInstructions(d)
	return t.devWatch(c.Context, d)
}

// prepare creates the development mesh's home directories, keys and mesh file, unless they already exist.
func (d *devMesh) prepare() (err error) {
	var first identity.Key
	for i, n := range devNodes {
		if err := os.MkdirAll(d.home(n.name), 0o700); err != nil {
			return err
		}
		key, err := identity.Open(localnode.NodeKeyFile(d.home(n.name)))
		if err != nil {
			return err
		}
		if i == 0 {
			first = key
		}
		d.ids = append(d.ids, key.ID())
	}
	if d.tenant, err = identity.Open(localnode.KeyFile(d.home("tenant"))); err != nil {
		return err
	}
	home := d.home(devNodes[0].name)
	if d.mint, err = identity.Open(localnode.KeyFile(home)); err != nil {
		return err
	}
	m, ok, err := localnode.JoinedMesh(home)
	if err == nil && !ok {
		var addr string
		if addr, err = freeAddr(); err == nil {
			me := []record.Member{{Key: first.PublicKey(), Addr: addr}}
			err = localnode.InitMesh(home, first,
				record.Mesh{Name: "dev (simulated)", Keepers: me, Gateways: me, Mint: d.mint.PublicKey()}, true)
		}
		if err == nil {
			m, _, err = localnode.JoinedMesh(home)
		}
	}
	if err != nil {
		return err
	}
	d.mesh = m
	for _, name := range []string{devNodes[1].name, devNodes[2].name, "tenant"} {
		if err := localnode.StoreMesh(d.home(name), m); err != nil {
			return err
		}
	}
	return nil
}

// freeAddr returns an unused loopback UDP address. The port is below the ephemeral range, so the OS will not assign
// it to another process before the node binds it.
func freeAddr() (string, error) {
	var err error
	for range 100 {
		addr := fmt.Sprintf("127.0.0.1:%d", 20_000+rand.IntN(10_000))
		pc, e := net.ListenPacket("udp", addr)
		if e == nil {
			return addr, pc.Close()
		}
		err = e
	}
	return "", err
}

// The ready method waits until every node offers its device. It then deposits credits for the tenant and returns the
// nodes.
func (d *devMesh) ready(ctx context.Context) ([]wire.NodeInfo, error) {
	cl, err := client.Dial(ctx, d.mint, d.mesh, client.Config{})
	if err != nil {
		return nil, fmt.Errorf("dev: %w", err)
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeoutCause(ctx, devStartTimeout,
		fmt.Errorf("dev: the nodes were not ready within %v", devStartTimeout))
	defer cancel()
	for {
		for _, ch := range d.children {
			if ch.exited() {
				return nil, fmt.Errorf("dev: %s exited: %s", ch.name, ch.lastLine())
			}
		}
		var nodes []wire.NodeInfo
		for n, err := range cl.Nodes(ctx) {
			if err != nil {
				break
			}
			nodes = append(nodes, n)
		}
		if len(nodes) == len(devNodes) {
			_, err := cl.Deposit(ctx, d.tenant.ID(), localnode.Welcome, "dev-welcome")
			return nodes, err
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(localnode.PollInterval):
		}
	}
}

// A devView is the printed form of one simulated node.
type devView struct {
	Name string        `json:"name"`
	PID  int           `json:"pid"`
	Node record.NodeID `json:"node"`
	Home string        `json:"home"`
	wire.Offer
	Roles string `json:"roles"`
}

func (t commands) devTable(c *cli.Context, d *devMesh, nodes []wire.NodeInfo) error {
	var rows []devView
	for i, ch := range d.children {
		v := devView{Name: ch.name, PID: ch.cmd.Process.Pid, Node: d.ids[i], Home: d.home(ch.name), Roles: "provider"}
		if i == 0 {
			v.Roles = "provider, gateway, keeper"
		}
		if n := slices.IndexFunc(nodes, func(n wire.NodeInfo) bool { return n.ID == d.ids[i] }); n >= 0 {
			v.Offer = nodes[n].Offer
		}
		rows = append(rows, v)
	}
	return term.List(t.Terminal, c, rows, []term.Column[devView]{
		{Head: "name", Cell: func(v devView) string { return v.Name }},
		{Head: "pid", Cell: func(v devView) string { return fmt.Sprint(v.PID) }},
		term.PartyColumn("node", func(v devView) record.NodeID { return v.Node }),
		{Head: "gpu", Cell: func(v devView) string { return term.Device(v.Device) }},
		{Head: "vram", Cell: func(v devView) string { return humanize.Size(v.Device.VRAM) }},
		{Head: "ask/h", Cell: func(v devView) string { return humanize.Credits(v.Ask) }},
		{Head: "speed", Cell: func(v devView) string { return fmt.Sprintf("%d ‰", v.Device.Speed) }, Wide: true},
		{Head: "region", Cell: func(v devView) string { return v.Region }},
		{Head: "roles", Cell: func(v devView) string { return v.Roles }},
		{Head: "home", Cell: func(v devView) string { return v.Home }, Wide: true},
	})
}

func (t commands) printDevInstructions(d *devMesh) {
	fmt.Fprintf(t.Err, `
The mesh has started. The GPUs' names, memory and prices are simulated; results and receipts are real.
In another terminal:
  export IDLEMESH_HOME=%s
  meshctl submit hello
  meshctl node status
To see a job move to another node, kill its provider:
  %s
Press Ctrl-C to stop the mesh.

`, d.home("tenant"), localnode.KillCommand(d.children[2].cmd.Process.Pid, true))
}

// devWatch reports each node process that exits, until ctx is cancelled or all node processes have exited.
func (t commands) devWatch(ctx context.Context, d *devMesh) error {
	ends := make(chan *child)
	for _, ch := range d.children {
		go func() { // This goroutine ends after the node process exits, which d.stop ensures.
			<-ch.done
			select {
			case ends <- ch:
			case <-ctx.Done():
			}
		}()
	}
	for left := len(d.children); left > 0; left-- {
		select {
		case <-ctx.Done():
			return nil
		case ch := <-ends:
			note := ""
			if ch == d.children[0] {
				note = "; it was the gateway and keeper, so all jobs are stalled until it is back"
			}
			fmt.Fprintf(t.Err, "%s (process %d) exited: %v. It will not be restarted%s\n",
				ch.name, ch.cmd.Process.Pid, ch.exitStatus(), note)
		}
	}
	return errors.New("dev: all nodes have exited")
}

// stop terminates the node processes. The gateway stops last, so that the providers can still report to the gateway.
func (d *devMesh) stop() {
	for i := len(d.children) - 1; i >= 0; i-- {
		d.children[i].stop()
	}
}
