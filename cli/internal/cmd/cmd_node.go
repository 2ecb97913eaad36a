package cmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/cmd/nodeweb"
	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/toolchain/bundled"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/mesh/provider"
	"idlemesh/mesh/transport/address"
)

func (t commands) nodeCommand() *cli.Command {
	return &cli.Command{Name: "node", Usage: "Run and manage this machine's node", Subcommands: append([]*cli.Command{
		{
			Name: "run", Usage: "Run a node until Ctrl-C",
			Flags: append([]cli.Flag{
				&cli.BoolFlag{
					Name:  "auditor",
					Usage: "Replay tasks to detect overbilling; a gateway replays a random sample, a keeper replays disputed tasks",
				},
				&cli.BoolFlag{
					Name:  "gateway",
					Usage: "Accept and schedule jobs; the mesh file must list this node as a gateway",
				},
				&cli.BoolFlag{Name: "provider", Usage: "Run tenants' jobs on this machine (the default role)"},
				&cli.BoolFlag{
					Name:  "keeper",
					Usage: "Replicate the ledger; the mesh file must list this node as a keeper",
				},
				&cli.BoolFlag{
					Name:  "witness",
					Usage: "Monitor the keepers and cosign their tree heads; the mesh file must list this node as a witness",
				},
				&cli.StringFlag{
					Name: "join", EnvVars: []string{localnode.JoinVariable},
					Usage: "Join a mesh before starting, given an `INVITE` or ADDR#MESHID",
				},
				nameFlag(),
				&cli.StringFlag{
					Name:  "listen",
					Usage: "Listen for UDP on `HOST:PORT`; a gateway or keeper also listens there for TCP",
				},
				&cli.StringSliceFlag{
					Name: "listen-tcp",
					Usage: "Also accept TCP on `HOST:PORT`; " +
						"use port 443 for peers whose firewall allows only web traffic (repeatable)",
				},
				&cli.StringFlag{Name: "policy", Usage: "Read the provider policy from `FILE`"},
				&cli.StringFlag{
					Name: "device",
					Usage: "`DEVICES` to sell: auto for every NVIDIA GPU, cpu, or a comma-separated list of " +
						"cuda:N, GPU UUIDs, opencl:N or the simulated sim:MODEL",
					Value: "auto",
				},
				&cli.StringFlag{
					Name: "owner",
					Usage: "Simulate the owner using the device on the schedule `BUSY/PERIOD`; " +
						"for example, 20s/2m is 20 seconds every 2 minutes",
				},
				&cli.StringFlag{Name: "floor", Usage: "Minimum price for each device, in `CREDITS` per hour"},
				&cli.StringFlag{Name: "region", Usage: "`REGION` to advertise, such as eu-de"},
				&cli.StringFlag{
					Name: "quota",
					Usage: "As a gateway, store at most `SIZE` of inputs and outputs per account " +
						"(default: a quarter of the available disk space, and at least 5GiB)",
				},
				&cli.StringFlag{
					Name: "hub",
					Usage: "As a gateway, fetch tenants' public weights from `URL`, or never if it is off " +
						"(default: $IDLEMESH_HUB, $HF_ENDPOINT or https://huggingface.co)",
				},
				&cli.StringFlag{
					Name: "raft-timeout",
					Usage: "As a keeper, elect a new leader after `DURATION` without contact; " +
						"use 2s for keepers on different continents (default: 300ms)",
				},
				&cli.StringFlag{
					Name: "backup", Usage: "As a keeper, back up the ledger to `DIR` on schedule, and keep eight backups",
				},
				&cli.StringFlag{Name: "backup-every", Usage: "Take a backup after each `DURATION` (default: 6h)"},
				&cli.StringFlag{
					Name: "cpu-memory",
					Usage: "`SIZE` of device memory per tenant when the device is the CPU " +
						"(default: half of the machine's memory for all tenants together)",
				},
				&cli.StringFlag{
					Name:  "task-memory",
					Usage: "Accept jobs with a --memory of up to `SIZE`, which is at most 4GiB (default: 2GiB)",
				},
				&cli.UintFlag{
					Name: "slots",
					Usage: "Run up to `N` tasks at once on each device " +
						"(default: one per CPU, at most one per 4 GiB of GPU memory)",
				},
				&cli.StringFlag{
					Name:  "snapshot-every",
					Usage: "Snapshot a task after each `DURATION` of work, and first after a quarter of it (default: 1m)",
				},
				&cli.DurationFlag{Name: "idle", Hidden: true},
			}, slices.Concat(nodeweb.Flags(), localnode.ClusterFlags())...),
			Description: "meshctl node run\n" +
				"meshctl node run --join INVITE --policy policy.yaml\n" +
				"meshctl node run --gateway --keeper",
			Action: t.nodeRun,
		},
		{
			Name: "status", Usage: "Show the status of this node and the mesh's providers",
			Description: "meshctl node status\nmeshctl node status -o json",
			Action:      term.NoOperands(t.nodeStatus),
		},
		{
			Name: "stop", Usage: "Stop this home's node; running tasks move to other nodes",
			Description: "meshctl node drain\nmeshctl node stop", Action: term.NoOperands(t.nodeStop),
		},
		t.cleanCommand(), t.peersCommand(), t.market().EarningsCommand(), t.market().ExplainNodeCommand(),
	}, t.ownerCommands()...)}
}

func (t commands) nodeRun(c *cli.Context) error {
	if _, err := term.Operands(c, 0, 0); err != nil {
		return err
	}
	if err := localnode.Return(c, c.String("join")); err != nil { // The policy to read depends on the profile.
		return err
	}
	cfg, err := t.nodeConfig(c)
	if err != nil {
		return err
	}
	if err := checkNodeFlags(c, cfg); err != nil {
		return err
	}
	t.noteMissingLayers()
	dir, key, err := localnode.HomeAndKey(c)
	if err != nil {
		return err
	}
	if c.Duration("idle") == 0 { // A node that a command has started in the background runs only its owner's jobs.
		cfg.PauseFile = pauseFile(dir)
	}
	stop, err := nodeweb.Start(c, dir, &cfg)
	if err != nil {
		return err
	}
	defer stop()
	u := localnode.User{Home: dir, Key: key}
	if c.IsSet("join") {
		if _, err := join(c, c.String("join"), localnode.User.JoinOnce); err != nil {
			return err
		}
	}
	if cfg.Workers.Private, err = localnode.RootHome(c); err != nil { // It has the keys for every mesh.
		return err
	}
	m, ok, err := localnode.JoinedMesh(dir)
	switch {
	case err != nil:
		return err
	case ok:
		cfg.Workers.Release = bundled.Release(localnode.NodeBase(dir), true)
		return t.runMember(c, u, m, cfg)
	case cfg.Gateway || cfg.Keeper || cfg.Witness:
		return term.Usage("meshctl mesh init",
			"node run: a gateway, keeper or witness needs a mesh, and none has been created or joined")
	}
	return t.runEmbedded(c, u, cfg)
}

// runEmbedded implements `meshctl node run` when no mesh has been joined. One node acts as gateway, ledger replica
// and provider.
func (t commands) runEmbedded(c *cli.Context, u localnode.User, cfg node.Config) error {
	if err := refuseHub(c, "applies only to a gateway of a mesh; a single node reads your files"); err != nil {
		return err
	}
	err := term.RefuseFlags(c, "raft-timeout", "applies only to a keeper of a mesh", "leave it out")
	if err != nil {
		return err
	}
	own := localnode.EmbeddedConfig()
	cfg.Gateway, cfg.Keeper, cfg.Provider = true, true, true
	cfg.Hub = "" // The tenant's files are on this machine.
	if !c.IsSet("floor") && !c.IsSet("policy") {
		cfg.Policy.Floor = own.Policy.Floor
	}
	if cfg.Quota == 0 {
		cfg.MinQuota = own.MinQuota
	}
	cfg.Workers.CPUMemory = cmp.Or(cfg.Workers.CPUMemory, own.Workers.CPUMemory)
	if !c.IsSet("task-memory") {
		cfg.Workers.Memory = own.Workers.Memory
	}
	idle := c.Duration("idle")
	s, err := lockNode(c.Context, localnode.EmbeddedBase(u.Home), idle)
	if err != nil {
		return err
	}
	fmt.Fprintln(t.Err, "single-node mode: no mesh has been joined, so this node runs only your own jobs")
	handover.Report(c.Context, "node", cfg)
	r, err := u.Start(c.Context, s, cfg, idle > 0)
	if err != nil {
		return errors.Join(err, s.Release())
	}
	if err := s.Announce(holderOf(c, r.Addr().String(), r.ID())); err != nil {
		return errors.Join(err, r.Stop())
	}
	return t.serve(c, r, cfg, idle)
}

// runMember runs the node as a member of the joined mesh.
func (t commands) runMember(c *cli.Context, u localnode.User, m localnode.SignedMesh, cfg node.Config) error {
	key, err := identity.Open(localnode.NodeKeyFile(u.Home))
	if err != nil {
		return err
	}
	followsMesh := !cfg.Gateway && !cfg.Keeper && !cfg.Provider && !cfg.Witness
	if resolveRoles(&cfg, key.ID(), m.Value) != nil { // The node may have been added since this home last connected.
		m = u.Refreshed(c.Context, m)
	}
	if err := resolveRoles(&cfg, key.ID(), m.Value); err != nil {
		return err
	}
	if err := checkRoleFlags(c, cfg); err != nil {
		return err
	}
	if cfg.Provider && !cfg.Gateway && !cfg.Keeper && !cfg.Witness {
		if err := u.CheckAdmitted(c.Context, m, key.ID()); err != nil {
			return err
		}
	}
	if cfg.Listen == "" {
		cfg.Listen = localnode.Listen(u.Home, key.ID(), m.Value)
	}
	cfg.Network.Book, cfg.Network.Proxy = localnode.AddressBook(u.Home), http.ProxyFromEnvironment
	cfg.Network.Own = address.Local
	cfg.Members = localnode.MembersFile(localnode.MeshFile(u.Home))
	s, err := lockNode(c.Context, localnode.NodeBase(u.Home), 0)
	if err != nil {
		return err
	}
	err = localnode.SwitchLedger(u.Home, m, key.ID())
	if err == nil && cfg.Keeper {
		err = localnode.CheckLedgerNotLost(u.Home, m)
	}
	if err != nil {
		return errors.Join(err, s.Release())
	}
	cfg.Operator, cfg.Gauge = u.Key.ID(), startupBenchTime
	if m.Value.Params.Team {
		cfg.Owner = u.Key
	}
	cfg.Machine = new(provider.LocalMachine)
	handover.Report(c.Context, "node", cfg)
	r, err := localnode.Run(c.Context, s, key, m, cfg)
	if err != nil {
		return errors.Join(err, s.Release())
	}
	if cfg.Keeper {
		if err := localnode.NoteLedgerKept(u.Home); err != nil { // A keeper with a full disk must still serve reads.
			fmt.Fprintln(t.Err, "warning: cannot record that this home holds the ledger:", err)
		}
	}
	if err := s.Announce(holderOf(c, localnode.Loopback(r.Addr()), r.ID())); err != nil {
		return errors.Join(err, r.Stop())
	}
	if followsMesh {
		r.HasNewRoles = localnode.WatchRoles(u.Home, m, key.ID())
	} else if cfg.Keeper {
		r.HasNewRoles = localnode.WatchLedger(u.Home, m, key.ID())
	}
	return t.serve(c, r, cfg, 0)
}

// holderOf describes the node that this command runs, with the flags that other commands must take into account.
func holderOf(c *cli.Context, addr string, id record.NodeID) localnode.Holder {
	h := localnode.Holder{Addr: addr, Node: id, Floor: c.String("floor"), Background: c.Duration("idle") > 0}
	if path := c.String("policy"); path != "" {
		h.Policy, _ = filepath.Abs(path) // Without the path, other commands read the home's policy.
	}
	return h
}

// lockNode takes the lock that allows only one process to run the node. If another process holds the lock, lockNode
// waits for up to the given duration, because that process may be about to exit.
func lockNode(ctx context.Context, base string, wait time.Duration) (*localnode.NodeLock, error) {
	if localnode.LockPID(base) == os.Getpid() { // The node is restarting, and the previous one may not have stopped yet.
		wait = max(wait, time.Minute)
	}
	for end := time.Now().Add(wait); ; {
		s, err := localnode.TakeNodeLock(base)
		if !errors.Is(err, localnode.ErrTaken) {
			return s, err
		}
		if time.Now().After(end) {
			return nil, &term.Refusal{Status: 1,
				Text: fmt.Sprintf("node run: a node is already running for this home (process %d)",
					localnode.LockPID(base)),
				Next: "meshctl node status, or use another --home for a second node"}
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(localnode.PollInterval):
		}
	}
}

// resolveRoles fills in the node's default roles and checks its roles against the mesh file.
func resolveRoles(c *node.Config, id record.NodeID, m record.Mesh) error {
	_, gateway := m.Gateway(id)
	_, keeper := m.Keeper(id)
	_, witness := m.Witness(id)
	if !c.Gateway && !c.Keeper && !c.Provider && !c.Witness {
		c.Gateway, c.Keeper, c.Witness, c.Provider = gateway, keeper, witness, true
	}
	for role, bad := range map[string]bool{
		"gateway": c.Gateway && !gateway, "keeper": c.Keeper && !keeper, "witness": c.Witness && !witness,
	} {
		if bad {
			return &term.Refusal{Status: 4,
				Text: fmt.Sprintf("node run: mesh %s does not list this node (%s) as a %s", m.Name, id.Short(), role),
				Next: "meshctl node run --provider"}
		}
	}
	return nil
}

// serve runs a node until ctx is cancelled or, if the idle timeout is positive, until the node has been idle that
// long.
func (t commands) serve(cc *cli.Context, r *localnode.Running, c node.Config, idle time.Duration) error {
	ctx := cc.Context
	var names []string
	for name, has := range map[string]bool{
		"gateway": c.Gateway, "keeper": c.Keeper, "provider": c.Provider, "witness": c.Witness,
	} {
		if has {
			names = append(names, name)
		}
	}
	c.Log.Info("started", "node", r.ID().Short(), "at", r.Addr(), "mesh", r.Mesh.Value.Name,
		"as", strings.Join(sorted(names), ", "))
	tick := time.NewTicker(tickFor(idle))
	defer tick.Stop()
	policyWatch := localnode.WatchPolicy(cc, c.Log, r.Sell)
	policyTick := time.NewTicker(time.Second)
	defer policyTick.Stop()
	for {
		select {
		case <-ctx.Done():
			err := r.Stop()
			c.Log.Info("stopped")
			return err
		case <-r.Done:
			return localnode.Explain(r.Stop(), c)
		case <-policyTick.C:
			policyWatch.Look()
			if r.HasNewRoles != nil && r.HasNewRoles() {
				return cmp.Or(r.Stop(), errNewRoles)
			}
		case now := <-tick.C:
			if since, free := r.Idle(); idle > 0 && free && now.Sub(since) >= idle {
				c.Log.Info("stopped: idle", "for", idle)
				return r.Stop()
			}
		}
	}
}

func tickFor(idle time.Duration) time.Duration {
	if idle <= 0 {
		return time.Hour
	}
	return max(min(idle/10, 10*time.Second), 10*time.Millisecond)
}
