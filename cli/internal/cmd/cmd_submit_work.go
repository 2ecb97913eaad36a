package cmd

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"idlemesh/cli/internal/cmd/marketcmd"
	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire/pool"
	"idlemesh/sandbox"
)

// measureWork returns the work of a job whose kernels' results do not affect what it does next. It runs every task in a
// local sandbox, which counts fuel and meters the kernels without computing them.
func measureWork(ctx context.Context, c *cli.Context, cl *client.Client, o *jobspec.Options) (*marketcmd.Work, error) {
	files, err := fitting.Files(o.Inputs)
	if err != nil {
		return nil, fmt.Errorf("submit: %w", term.PlainError(err))
	}
	kernels, err := cl.KernelVersion(ctx, o.Module) // The module reads it, which takes fuel.
	if err != nil {
		return nil, fmt.Errorf("submit: %w", err)
	}
	if o.Needs.Features&record.FeatureKernels10 != 0 {
		kernels = kernel.GuardedVersion | kernels&kernel.WithCustom
	} else if o.Needs.Features&record.FeatureArrayKernels != 0 {
		kernels = kernel.VersionWith(kernels.Has(kernel.Custom), true)
	}
	host, p := &dryHost{module: o.Module, files: files}, cl.Mesh().Value.Params
	module := sandbox.Input{Blob: fmt.Sprintf("%s%x", modulePrefix, sha256.Sum256(o.Module)), Size: int64(len(o.Module))}
	spec := sandbox.Spec{
		Module: module, Inputs: map[string]sandbox.Input{},
		Args: o.Args, Env: map[string]string{}, Limits: o.Limits, Seed: make([]byte, 32),
		Time: time.Now().UnixMilli(), FLOPS: p.FLOPS, Bandwidth: p.Bandwidth, Kernels: kernels,
	}
	if spec.DeviceRequests, err = cl.HasDeviceRequests(ctx, o.Request); err != nil {
		return nil, fmt.Errorf("submit: %w", err)
	}
	spec.Limits.Memory = cmp.Or(spec.Limits.Memory, fitting.DefaultLimit)
	for _, f := range files {
		spec.Inputs[f.Path] = sandbox.Input{Blob: f.Path, Size: f.Size()}
	}
	if o.KeepAll {
		spec.Args = append([]string{"-keep-all"}, spec.Args...)
	}
	maps.Copy(spec.Env, o.Env)
	shards := int(max(o.Shards, 1))
	if o.Exchange != nil { // One task does the work of all ranks, and addExchange the rest.
		shards = 1
	}
	spec.Env["MESH_JOB"], spec.Env["MESH_SHARD_COUNT"] = record.Ref{}.JobID(), strconv.Itoa(shards)
	cache, release := dryRunCache(c)
	defer release()
	var work marketcmd.Work
	err = withPool(ctx, false, cache, func(ctx context.Context, workers *sandbox.Pool) (err error) {
		m := workMeter{workers, spec, host, p}
		if o.Preview != nil {
			work, err = m.extrapolate(ctx, *o.Preview)
		} else {
			work, err = m.runShards(ctx, shards)
		}
		if err == nil && o.Exchange != nil {
			work, err = m.addExchange(ctx, work, *o.Exchange, int(o.Shards))
		}
		return err
	})
	gpu := kernel.Reference{FLOPS: p.FLOPS, Bandwidth: p.Bandwidth, Kernels: kernels}
	work.Estimated = work.Estimated || o.KeepAll
	work.ByPrecision = byPrecision(work, o.Products, gpu)
	return &work, err
}

// byPrecision returns a job's work in both precisions, or nil if they are the same.
func byPrecision(work marketcmd.Work, products fitting.Products, gpu kernel.Reference) *marketcmd.Precisions {
	inFloat32, inInt8 := products.Work(gpu, work.FLOP)
	switch {
	case inFloat32 == inInt8:
		return nil
	case products.Precision == kernel.Int8Precision:
		return &marketcmd.Precisions{Float32: work.Total - min(inInt8, work.Kernels) + inFloat32, Int8: work.Total}
	}
	return &marketcmd.Precisions{Float32: work.Total, Int8: work.Total - min(inFloat32, work.Kernels) + inInt8}
}

// A workMeter runs the tasks of one job.
type workMeter struct {
	pool   *sandbox.Pool
	spec   sandbox.Spec
	host   *dryHost
	params record.Params
}

// run executes one task of the job locally, with args before the job's own arguments, and returns its metered usage. It
// returns an error unless the task exits with status 0.
func (m workMeter) run(ctx context.Context, shard int, args ...string) (sandbox.Usage, error) {
	spec := m.spec
	spec.Env = maps.Clone(spec.Env)
	spec.Env["MESH_SHARD_INDEX"] = strconv.Itoa(shard)
	spec.Args = append(args, spec.Args...)
	ctx, cancel := context.WithCancel(ctx)
	host := echoHost{&dryHost{module: m.host.module, files: m.host.files}, make(chan sandbox.Request)}
	var echoing sync.WaitGroup
	echoing.Go(func() { host.echo(ctx) })
	r, err := m.pool.Execute(ctx, "dry run", spec, host)
	cancel()
	echoing.Wait()
	if err != nil {
		return r.Usage, fmt.Errorf("submit: --dry-run: %w", err)
	}
	if r.End != sandbox.Exited || r.Exit != 0 {
		return r.Usage, term.Usage("", "submit: task %d would fail: %s", shard,
			term.Clean(cmp.Or(r.Error, host.stderr.String())))
	}
	return r.Usage, nil
}

func (m workMeter) add(work *marketcmd.Work, u sandbox.Usage) {
	work.Kernels += record.Work(u.Work)
	work.Total += record.Work(u.Work) + m.params.GuestWork(u.Fuel)
	work.FLOP += u.FLOP
	work.Fuel += u.Fuel
}

func (m workMeter) runShards(ctx context.Context, shards int) (work marketcmd.Work, _ error) {
	for shard := range shards {
		u, err := m.run(ctx, shard)
		if err != nil {
			return work, err
		}
		m.add(&work, u)
	}
	return work, nil
}

// runPreview runs a module locally over a preview's sample data, once with one pass and once with two, and returns the
// usage of each run. The difference is the cost of a pass without the start-up. The two runs are concurrent if both are
// sure to fit in the worker's memory.
func (m workMeter) runPreview(ctx context.Context, shard int, p fitting.Preview) (once, twice sandbox.Usage, _ error) {
	var runs errgroup.Group
	if !m.spec.DeviceRequests || m.spec.Limits.Memory > fitting.DefaultLimit {
		runs.SetLimit(1)
	}
	for i, usage := range []*sandbox.Usage{&once, &twice} {
		runs.Go(func() (err error) {
			*usage, err = m.run(ctx, shard, p.Argument(i+1))
			return err
		})
	}
	err := runs.Wait()
	return once, twice, err
}

// extrapolate runs a preview's samples once, and then twice. The difference is their cost without that of loading,
// tracing and saving, which a long run pays only once.
func (m workMeter) extrapolate(ctx context.Context, p fitting.Preview) (marketcmd.Work, error) {
	work := marketcmd.Work{Estimated: true}
	once, twice, err := m.runPreview(ctx, 0, p)
	if err != nil {
		return work, err
	}
	m.add(&work, sandbox.Usage{
		Work: p.Scale(once.Work, twice.Work),
		FLOP: p.Scale(once.FLOP, twice.FLOP),
		Fuel: p.Scale(once.Fuel, twice.Fuel),
	})
	return work, nil
}

// addExchange returns the work of data-parallel training, given that of the same samples on one device. Each further
// rank loads the model, and every rank exchanges its gradients and updates its weights in each step.
func (m workMeter) addExchange(
	ctx context.Context, alone marketcmd.Work, e fitting.Exchange, ranks int,
) (marketcmd.Work, error) {
	m.spec.Env["MESH_POOL"] = strconv.Itoa(ranks)
	m.spec.Env["MESH_SHARD_COUNT"] = strconv.Itoa(ranks)
	once, twice, err := m.runPreview(ctx, 1, e.Step)
	if err != nil {
		return alone, err
	}
	extra := func(once, twice uint64) uint64 {
		return uint64(ranks-1)*once + uint64(ranks*e.Steps)*(twice-min(once, twice))
	}
	work := alone
	work.Estimated = true
	work.Exchange = &marketcmd.Exchange{Steps: e.Steps, Bytes: e.Bytes, Alone: alone}
	m.add(&work, sandbox.Usage{
		Work: extra(once.Work, twice.Work),
		FLOP: extra(once.FLOP, twice.FLOP),
		Fuel: extra(once.Fuel, twice.Fuel),
	})
	return work, nil
}

// dryRunCache returns a directory that caches the runner module's machine code, because compiling takes longer than
// most dry runs. Only one sandbox.Pool can use it at a time. If another process holds it, or the home is read-only, the
// directory is a temporary one instead.
func dryRunCache(c *cli.Context) (dir string, release func()) {
	home, err := localnode.Home(c)
	if err == nil {
		dir, err = filepath.Abs(filepath.Join(home, "dry-runs"))
	}
	if err == nil {
		if lock, err := localnode.TakeNodeLock(dir); err == nil {
			return dir, func() { lock.Release() }
		}
	}
	if dir, err = os.MkdirTemp("", "idlemesh-"); err != nil {
		return "", func() {}
	}
	return dir, func() { os.RemoveAll(dir) }
}

// modulePrefix cannot start the path of an input, because those are relative. The hash after it is the key of the
// cache.
const modulePrefix = "/module/"

// A dryHost serves a job's files from the tenant's disk, and discards the outputs.
type dryHost struct {
	module []byte
	files  []fitting.File
	stderr strings.Builder
}

func (h *dryHost) Open(blob string) (io.ReaderAt, error) {
	if strings.HasPrefix(blob, modulePrefix) {
		return bytes.NewReader(h.module), nil
	}
	return fitting.FindFile(h.files, blob)
}

func (*dryHost) Create(string) (io.WriteCloser, error) { return discarded{io.Discard}, nil }

func (h *dryHost) Event(e sandbox.Event) {
	const enough = 1024
	if e.Kind == sandbox.Stderr && h.stderr.Len() < enough {
		h.stderr.WriteString(e.Text)
	}
}

// An echoHost stands in for the other ranks of a pool.
type echoHost struct {
	*dryHost
	replies chan sandbox.Request
}

func (h echoHost) Requests() <-chan sandbox.Request { return h.replies }

// echo answers the task's calls until ctx is cancelled.
func (h echoHost) echo(ctx context.Context) {
	reply := pool.Success(nil)
	for {
		calls := make(chan []byte, 1)
		select {
		case h.replies <- sandbox.Request{Body: reply, Answer: calls}:
		case <-ctx.Done():
			return
		}
		select {
		case call := <-calls:
			reply = pool.Echo(call)
		case <-ctx.Done():
			return
		}
	}
}

type discarded struct{ io.Writer }

func (discarded) Close() error { return nil }
