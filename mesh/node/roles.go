package node

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger"
	"idlemesh/ledger/record"
	"idlemesh/mesh/auditor"
	"idlemesh/mesh/gateway"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/internal/check"
	"idlemesh/mesh/internal/duty"
	"idlemesh/mesh/keeper"
	"idlemesh/mesh/provider"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

func (n *Node) openKeeper() error {
	if !n.cfg.Keeper {
		return nil
	}
	c := n.cfg.Ledger
	if c.Now == nil {
		c.Now = n.cfg.Now
	}
	if c.Log == nil {
		c.Log = n.cfg.Log
	}
	l, err := ledger.Open(filepath.Join(n.cfg.Dir, "ledger"), n.mesh, n.key, c)
	if err != nil {
		return n.explainKeeperState(err)
	}
	n.closers = append(n.closers, l.Close)
	n.ledger, n.runs = l, append(n.runs, n.followMembers)
	n.keeper = keeper.New(l, keeper.Config{ID: n.ID(), Open: n.endpoint, Key: n.key, Mesh: n.mesh})
	n.keeper.Register(&n.mux)
	n.startKeeperTasks()
	return n.explainKeeperState(n.setUpReplication(c))
}

// openChecker sets up the CPU workers in which a gateway recomputes tasks and a keeper reviews appeals. They start on
// demand.
func (n *Node) openChecker() error {
	if !n.cfg.Gateway && !n.cfg.Keeper {
		return nil
	}
	newPool := func(device, dir string) *sandbox.Pool {
		pool := sandbox.NewPool(sandbox.Config{
			Start: n.cfg.Workers.Start, Device: device, CPUMemory: n.cfg.CheckMemory, Dir: filepath.Join(n.cfg.Dir, dir),
			Memory: max(n.cfg.Workers.Memory, 2<<30), Spares: -1, Slots: 2, Log: n.cfg.Log,
			Release: n.cfg.Workers.Release, Space: n.blobs.Space,
		})
		n.runs = append(n.runs, pool.Run)
		return pool
	}
	pool := newPool("cpu", "checks")
	n.checker = &check.Runner{
		Pool: pool, Blobs: n.blobs, Params: n.mesh.Value.Params, Bundled: n.cfg.Bundled, Duties: new(duty.List),
	}
	if n.cfg.Gateway {
		n.checker.Meter = newPool(auditor.Device, "bills")
	}
	if !n.cfg.Keeper {
		return nil
	}
	r, err := auditor.NewReviewer(auditor.JudgeConfig{
		Key: n.key, Mesh: n.mesh.Value, Open: n.picker, Author: n.author, Blobs: n.blobs, Pool: pool,
		Now: n.cfg.Now, Log: n.cfg.Log,
	})
	if err == nil {
		r.Register(&n.mux)
		n.runs = append(n.runs, r.Run)
	}
	return err
}

func (n *Node) openGateway() (err error) {
	if !n.cfg.Gateway {
		return nil
	}
	var by record.PublicKey
	if n.cfg.Auditor {
		by = n.key.PublicKey()
	}
	n.gateway, err = gateway.New(gateway.Config{Dir: filepath.Join(n.cfg.Dir, "saved"), Auditor: by, Key: n.key,
		Mesh: n.mesh.Value, Open: n.picker, Author: n.author, Blobs: n.blobs, Checker: n.checker,
		RTT: n.endpoint.RTT, Patience: n.cfg.Patience, SingleNode: n.cfg.SingleNode, Suspended: n.cfg.Suspended,
		Hub: n.cfg.Hub, HubTransport: n.cfg.HubTransport, CheckMemory: n.cfg.CheckMemory, TrustsOwnSpeed: n.cfg.Closed,
		Quota: n.cfg.Quota, MinQuota: n.cfg.MinQuota, Now: n.cfg.Now, Log: n.cfg.Log})
	if err != nil {
		return err
	}
	n.gateway.Register(&n.mux)
	n.mux.Owner = n.gateway.Owner
	n.runs = append(n.runs, n.afterClockCheck(n.gateway.Run))
	return nil
}

// openAuditor sets up the auditor role with a pool of replay workers. On a keeper it also sets up the dispute judge.
func (n *Node) openAuditor() error {
	if !n.cfg.Auditor {
		return nil
	}
	w := n.cfg.Workers
	w.Device, w.Dir, w.Slots = auditor.Device, filepath.Join(n.cfg.Dir, "audits"), 1
	w.Metrics = nil // keep replays out of the worker metrics, which describe paid work
	if w.Log == nil {
		w.Log = n.cfg.Log
	}
	w.Space = n.blobs.Space
	pool := sandbox.NewPool(w)
	a, err := auditor.New(auditor.Config{Key: n.key, Mesh: n.mesh.Value, Blobs: n.blobs, Pool: pool, Log: n.cfg.Log})
	if err != nil {
		return err
	}
	a.Register(&n.mux)
	n.auditor = a
	n.runs = append(n.runs, pool.Run)
	if !n.cfg.Keeper {
		return nil
	}
	j, err := auditor.NewJudge(auditor.JudgeConfig{
		Key: n.key, Mesh: n.mesh.Value, Open: n.picker, Author: n.author, Blobs: n.blobs, Pool: pool,
		Now: n.cfg.Now, Log: n.cfg.Log,
	})
	if err != nil {
		return err
	}
	j.Register(&n.mux)
	n.runs = append(n.runs, j.Run)
	return nil
}

func (n *Node) openProvider() (err error) {
	if !n.cfg.Provider {
		return nil
	}
	w := n.cfg.Workers
	if w.Dir == "" {
		w.Dir = filepath.Join(n.cfg.Dir, "workers")
	}
	if w.Log == nil {
		w.Log = n.cfg.Log
	}
	w.Space = n.blobs.Space
	n.pool = sandbox.NewPool(w)
	post := func(ctx context.Context, e record.Entry) error {
		_, err := n.author.Append(ctx, e)
		return err
	}
	n.provider, err = provider.New(provider.Config{Key: n.key, Mesh: n.mesh.Value, File: n.mesh, Post: post,
		Dir: filepath.Join(n.cfg.Dir, "leases"), Open: n.picker, Blobs: n.blobs, Pool: n.pool,
		Bench: filepath.Join(n.cfg.Dir, BenchFile), Gauge: n.cfg.Gauge, SaveEvery: n.cfg.SaveEvery,
		Machine: n.cfg.Machine, MemoryPerTenant: w.CPUMemory > 0,
		Presence: n.cfg.Presence, Devices: n.cfg.Devices, ClockFault: n.clockFault, PauseFile: n.cfg.PauseFile,
		Policy: n.cfg.Policy, Sensor: n.cfg.Sensor, SharedNode: n.hasOtherRoles(), Now: n.cfg.Now, Log: n.cfg.Log})
	if err != nil {
		return err
	}
	n.closers = append(n.closers, n.provider.Close)
	n.endpoint.LimitRates(n.cfg.Policy.Limits.Upload, n.cfg.Policy.Limits.Download)
	n.provider.Register(&n.mux)
	n.runs = append(n.runs, n.runProvider)
	return nil
}

// hasOtherRoles reports whether the node has a role besides the provider's.
func (n *Node) hasOtherRoles() bool {
	return n.cfg.Gateway || n.cfg.Keeper || n.cfg.Witness || n.cfg.Auditor
}

// runProvider runs the provider and its worker pool. The pool is stopped last, because the provider still needs its
// workers while it shuts down.
func (n *Node) runProvider(ctx context.Context) error {
	working, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	var workers errgroup.Group
	workers.Go(func() error { return n.pool.Run(working) })
	err := n.provider.Run(ctx)
	stop()
	return errors.Join(err, workers.Wait())
}

func (n *Node) openWitness() error {
	if !n.cfg.Witness {
		return nil
	}
	w, err := auditor.OpenWitness(auditor.WitnessConfig{Key: n.key, Mesh: n.mesh, Open: n.picker, Author: n.author,
		File: filepath.Join(n.cfg.Dir, "witness.head"), Now: n.cfg.Now, Log: n.cfg.Log})
	if err == nil {
		n.runs = append(n.runs, w.Run)
	}
	return err
}

// Sell replaces the provider's policy. It does nothing on a node that is not a provider.
func (n *Node) Sell(p policy.Policy) {
	if n.provider != nil {
		n.endpoint.LimitRates(p.Limits.Upload, p.Limits.Download)
		n.provider.Sell(p)
	}
}

func (n *Node) status(context.Context, wire.Caller, wire.StatusRequest) (wire.StatusReply, error) {
	s := wire.StatusReply{
		ID: n.ID(), Version: n.cfg.Version, Mesh: n.mesh.Ref(), Name: n.mesh.Value.Name,
		Addr: n.Addr().String(), Since: n.since,
	}
	if n.gateway != nil {
		s.Roles, s.Jobs = append(s.Roles, "gateway"), uint32(n.gateway.Busy())
	}
	if n.provider != nil {
		s.Roles, s.Offer = append(s.Roles, "provider"), n.provider.Offer()
	}
	if n.cfg.Witness {
		s.Roles = append(s.Roles, "witness")
	}
	if n.keeper != nil {
		s.Roles, s.Entries = append(s.Roles, "keeper"), n.keeper.Size()
		s.Ledger = max(record.At(n.cfg.Now()), n.keeper.Time())
	}
	return s, nil
}

func (n *Node) hello(_ context.Context, c wire.Caller, _ wire.HelloRequest) (rep wire.HelloReply, _ error) {
	if n.gateway != nil {
		n.gateway.Greeted(c)
		rep = n.gateway.Hello()
		rep.Ready = rep.Ready && !n.diskStatus().refusing
	}
	rep.Version, rep.Supports = n.cfg.Version, record.LatestLevel
	return rep, nil
}

func (n *Node) meshFile(context.Context, wire.Caller, wire.MeshRequest) (wire.MeshReply, error) {
	return wire.MeshReply{File: n.mesh}, nil
}

// Idle reports whether the node is idle, meaning that it supervises no jobs and runs no tasks. It also returns the
// time of the node's last activity, which includes incoming requests.
func (n *Node) Idle() (since time.Time, idle bool) {
	busy := n.gateway != nil && n.gateway.Busy() > 0
	if n.provider != nil {
		o := n.provider.Offer()
		busy = busy || o == nil || o.Leases > 0
	}
	if busy {
		n.touch()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lastActive, !busy
}

// Solo returns a mesh file for single-node mode. The mint parameter is the key that may issue credits.
func Solo(key identity.Key, mint record.PublicKey, now time.Time) (record.Signed[record.Mesh], error) {
	me := []record.Member{{Key: key.PublicKey()}}
	p := record.DefaultParams()
	p.AllowSimulated = true
	return record.Sign(key, record.Mesh{
		Name: "embedded", Keepers: me, Quorum: 1, Mint: mint, Gateways: me, Params: p, Created: record.At(now),
		Level: record.LatestLevel,
	})
}
