package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/market"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/wire"
)

const (
	// lifetime is the timeout of a replica's job. It ends a forgotten replica whose gateway is too old to do so.
	lifetime   = time.Hour
	renewAfter = lifetime * 3 / 4
	// leaseWait is how long to wait for a lease on a node that appeared to be free.
	leaseWait   = 10 * time.Second
	serverLabel = "serve"
)

var errLost = errors.New("the replica's node was lost or reclaimed by its owner")

// A Mesh launches replicas as service jobs.
type Mesh struct {
	Client *client.Client
	// Terms is the template for each replica's job: the module, price and placement constraints.
	Terms client.Request
	// Server is a label that identifies this server's jobs among the account's others, across restarts.
	Server string
	Log    *slog.Logger
	// Splitter divides a language model that fits on no device among several. Nil means that such a model fails to
	// start.
	Splitter *Splitter
	// Submitted, if not nil, is called concurrently with each job that may cost credits, even if it fails to start.
	Submitted func(record.Ref)
}

// Launch implements Launcher. On failure, the returned Job still names the node if one had been chosen. The error
// has the code wire.NoMatch if no node of the mesh could run the model even after a wait.
func (m Mesh) Launch(ctx context.Context, model *catalogue.Entry, avoid []record.NodeID) (Job, error) {
	r := m.request(model)
	asksForInt8 := model.Pipeline != nil && model.Quantisation == wire.Int8Format
	if asksForInt8 && !m.Client.PreferHalf(ctx, &r) {
		m.Log.Warn("int8 matmuls compute in float32, because no matching node has version 10 of the kernel table",
			"model", model.Name)
	}
	offers, err := m.Client.Offers(ctx, r)
	if err != nil {
		return Job{}, err
	}
	if m.Splitter != nil && model.Pipeline == nil && len(offers) > 0 && !slices.ContainsFunc(offers, fitsSoon) {
		if job, split, err := m.launchSplit(ctx, model, avoid); split {
			return job, m.markUnschedulable(ctx, model, offers, err)
		}
	}
	if err := m.place(ctx, &r, offers, avoid); err != nil {
		return Job{}, m.markUnschedulable(ctx, model, offers, err)
	}
	r.Labels[versionLabel] = m.version(model)
	if r.Needs.Node == m.Terms.Needs.Node { // The price limit of a pinned replica comes from offers without a class.
		r.Needs.Class = model.Class()
		r.Preflight = true // Offers do not show the owners' limits.
	}
	if r.Inputs, err = model.WholeInputs(ctx, m.Client); err != nil {
		return Job{}, err
	}
	if o := model.Origin; o != nil && model.Pipeline == nil {
		r.Args = append(r.Args, layersArg(o.Footprint.Whole()))
	}
	m.Log.Info("starting replica", "model", model.Name)
	return m.start(ctx, r, model)
}

// fitsSoon reports whether an offer can take a job now, or once its other tasks have ended.
func fitsSoon(o wire.NodeOffer) bool {
	return !slices.ContainsFunc(o.Why, func(why string) bool {
		return why != market.Busy.Explain() && why != market.Untested.Explain()
	})
}

// start submits the job of a replica or of one of its stages, and waits until it has loaded its part of the model.
func (m Mesh) start(ctx context.Context, r client.Request, model *catalogue.Entry) (Job, error) {
	r.Unchecked = func(why string, isCertain bool) {
		warning := "the responses may go unchecked"
		if isCertain {
			warning = "the responses will not be checked"
		}
		m.Log.Warn(warning, "model", model.Name, "why", why)
	}
	signed, err := m.Client.Prepare(ctx, r)
	if err != nil {
		return Job{}, err
	}
	ref := signed.Job.Ref()
	job := m.jobOf(ctx, ref, signed.Job.Value.MaxTotal)
	job.Node = r.Needs.Node
	err = client.Retry(ctx, func() error { _, err := m.Client.Send(ctx, signed); return err })
	if wire.Is(err, wire.Funds) { // The job was refused, so there is nothing to stop.
		return job, err
	}
	if m.Submitted != nil {
		m.Submitted(ref)
	}
	if err == nil {
		err = m.load(ctx, ref, model, &job)
	}
	if err != nil {
		job.Stop()
	}
	return job, err
}

// jobOf returns the Job of a replica that has the given budget, without what only its lease says.
func (m Mesh) jobOf(ctx context.Context, ref record.Ref, escrow record.Amount) Job {
	return Job{
		Name: ref.JobID(), Escrow: escrow, Renew: time.Now().Add(renewAfter),
		Call:    func(ctx context.Context, b []byte) ([]byte, error) { return m.Client.Call(ctx, ref, b) },
		Wait:    func(ctx context.Context) error { _, err := m.await(ctx, ref, 0); return err },
		Stop:    func() { m.stop(ctx, ref) },
		pathRTT: func() time.Duration { return m.pathRTT(ref) },
	}
}

func (m Mesh) pathRTT(job record.Ref) time.Duration {
	if p := m.Client.ServicePaths(job)[0]; p.Path != "gateway" {
		return time.Duration(p.RTT) * time.Microsecond
	}
	return 0
}

// request returns the job of an unsplit replica, without its inputs.
func (m Mesh) request(model *catalogue.Entry) client.Request {
	r, p := m.Terms, m.Client.Mesh().Value.Params
	r.Name, r.Service, r.Labels = model.Name, true, map[string]string{
		catalogue.Label: model.Hash, serverLabel: m.Server, wire.AttendedLabel: "true",
	}
	r.MaxPrice = cmp.Or(r.MaxPrice, record.Credit/2)
	// Compute the budget now, because Mesh.place may lower MaxPrice later.
	r.MaxTotal = cmp.Or(r.MaxTotal, min(r.MaxPrice, p.Reserve))
	r.Retries, r.Preemptions, r.Needs.VRAM, r.Limits.Wall = 0, 1, model.Memory, uint64(lifetime.Milliseconds())
	r.Args = moduleArgs(model, p)
	if model.Task() == pipeline.Images {
		r.Env = workload.DeclareImages(r.Env)
	}
	if model.Engine.KV != llm.KVF32 {
		r.Needs.Features |= record.FeaturePackedKV
	}
	var mu sync.Mutex
	r.HubFailed = func(err error) { m.Log.Warn(err.Error(), "model", model.Name) }
	lastLog := time.Now()
	r.Progress = func(what string, done, total int64) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(lastLog) > 2*time.Second {
			lastLog = time.Now()
			m.Log.Info("starting replica", "model", model.Name, what, fmt.Sprint(100*done/max(total, 1), "%"))
		}
	}
	return r
}

// moduleArgs returns the arguments of the chat module, or of the infer module.
func moduleArgs(model *catalogue.Entry, p record.Params) []string {
	args := strings.Fields(fmt.Sprintf("-context %d -flops %d -bandwidth %d -fuel %d",
		model.Context, p.FLOPS, p.Bandwidth, p.GuestDiv))
	if spec := model.Pipeline; spec != nil {
		args = append(args, "-graph="+spec.Graph, "-pooling="+spec.Pooling, "--")
		for _, f := range model.Files {
			args = append(args, f.Name)
		}
		return args
	}
	args = append(args, "-batch", fmt.Sprint(model.Batch), "-cache", fmt.Sprint(model.Cache))
	if model.Adapter != nil {
		args = append(args, "-adapter")
	} else if n := len(model.SharedAdapters()); n > 0 {
		args = append(args, "-adapters", fmt.Sprint(n))
	}
	if kv := model.Engine.KV; kv != llm.KVF32 {
		args = append(args, "-kv", kv.String())
	}
	if model.Engine.NoSpeculation {
		args = append(args, "-speculate=false")
	}
	if model.Engine.Draft != nil {
		args = append(args, "-draft")
	}
	return args
}

// place checks that some node can run request r. It pins the request to the best node if there are nodes to
// avoid, or if this server's round trips favour another node than the gateway does. Otherwise the auction chooses.
func (m Mesh) place(
	ctx context.Context, r *client.Request, offers []wire.NodeOffer, avoid []record.NodeID,
) (err error) {
	all := slices.Clone(offers)
	offers = slices.DeleteFunc(offers, func(o wire.NodeOffer) bool { return slices.Contains(avoid, o.Node) })
	switch {
	case len(offers) == 0 && len(avoid) == 0:
		err = fmt.Errorf("%w: %w", ErrNoNode, ErrEmptyMesh)
	case len(offers) == 0:
		err = fmt.Errorf("%w: every node already has a replica or has just failed to start one", ErrNoNode)
	case offers[0].Device.VRAM < r.Needs.VRAM:
		err = fmt.Errorf("%w: the model needs %d MiB of device memory and the best node has %d; "+
			"add it with a smaller --context or --cache, or --memory for an ONNX model",
			ErrNoNode, r.Needs.VRAM>>20, offers[0].Device.VRAM>>20)
	case slices.Equal(offers[0].Why, []string{market.Untested.Explain()}): // The waiting job triggers the test.
	case isOnlyBusy(offers[0]) && len(avoid) == 0 && m.otherPoolMayYield(ctx, offers):
		return nil
	case len(offers[0].Why) > 0:
		err = fmt.Errorf("%w: the closest match, node %s (%s), %s",
			ErrNoNode, offers[0].Node.Short(), offers[0].Device.Model, strings.Join(offers[0].Why, " and "))
	}
	if err != nil {
		return err
	}
	best, nearer := m.nearer(ctx, *r, offers, avoid)
	if !nearer {
		best = offers[0]
	}
	if nearer || len(avoid) > 0 {
		r.Needs.Node, r.MaxPrice = best.Node, min(secondPrice(best, all), r.MaxPrice)
	}
	return nil
}

// secondPrice returns the maximum price for a job that is pinned to one node. A pinned node has no competitors, so
// the auction always pays it the maximum. To keep the price fair, the maximum is set to the lowest ask of any other
// node. It is never less than 1.5 times the pinned node's own ask, so that the node stays eligible once the auction
// adds its penalties.
func secondPrice(named wire.NodeOffer, offers []wire.NodeOffer) record.Amount {
	price := record.Amount(math.MaxUint64)
	for _, o := range offers {
		if o.Node != named.Node && len(o.Why) == 0 {
			price = min(price, o.Rate)
		}
	}
	return max(price, named.Rate+named.Rate/2+1)
}

// load waits until the job has a lease and has loaded the model, and measures the round-trip time to it.
func (m Mesh) load(ctx context.Context, ref record.Ref, model *catalogue.Entry, job *Job) error {
	// An unresponsive node would otherwise block every request. The limit allows for a download at 1 MB/s.
	ctx, stop := context.WithTimeoutCause(ctx, 5*time.Minute+time.Duration(model.Memory>>20)*time.Second,
		errors.New("the node did not load the model in time"))
	defer stop()
	short, cancel := context.WithTimeoutCause(ctx, leaseWait, ErrNoNode)
	defer cancel()
	lease, err := m.await(short, ref, wire.Leased)
	if err == ErrNoNode {
		return fmt.Errorf("%w: %s", ErrNoNode, cmp.Or(lease.Text, "the nodes that fit are busy, and none placed a bid"))
	} else if err != nil {
		return err
	}
	job.Node, job.Rate, job.Memory, job.RoundTrip = lease.Node, lease.Rate,
		cmp.Or(lease.Device, &record.Device{}).VRAM, time.Hour
	m.renewBeforeRentRunsOut(ctx, ref, job)
	ctx, end := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer end(nil)
	watch.Go(func() { end(job.Wait(ctx)) })
	for answers := 0; answers < 4 && ctx.Err() == nil; {
		began := time.Now()
		if _, err := job.Call(ctx, protocol.Encode(protocol.Call{})); err != nil {
			delay.Sleep(ctx, 20*time.Millisecond) // The node may not have received its lease yet.
			continue
		}
		job.RoundTrip, answers = min(job.RoundTrip, time.Since(began)), answers+1
	}
	return context.Cause(ctx)
}

// renewBeforeRentRunsOut has an idle replica replaced when its rent has used three quarters of its budget. If the rent
// cannot be read, the replica is replaced once it pauses.
func (m Mesh) renewBeforeRentRunsOut(ctx context.Context, ref record.Ref, job *Job) {
	short, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	rents, _ := m.Client.HourlyRents(short, ref)
	for _, hourly := range rents {
		if hourly > job.Escrow {
			lasts := time.Duration(record.MulDiv(uint64(job.Escrow), uint64(time.Hour), uint64(hourly)))
			job.Renew = time.Now().Add(lasts * 3 / 4)
		}
	}
}

// await returns the job's first event of the given kind, or an error once the job can no longer serve. If
// ctx ends first, the event is the one that says why the job waits, if there is one.
func (m Mesh) await(ctx context.Context, ref record.Ref, kind wire.Kind) (wire.JobEvent, error) {
	var waiting wire.JobEvent
	for ; ctx.Err() == nil; delay.Sleep(ctx, retryPause) {
		for ev, err := range m.Client.Watch(ctx, ref, false) {
			switch {
			case wire.Is(err, wire.Unavailable), ctx.Err() != nil:
			case err != nil, ev.Kind == kind:
				return ev, err
			case ev.Kind == wire.Waiting:
				waiting = ev
			case ev.Kind == wire.Lost, ev.Kind == wire.Preempted:
				return ev, errLost
			case crashed(ev) && kind == wire.Ended: // The caller waits only for the settlement.
			case crashed(ev):
				return ev, fmt.Errorf("%w: %s; see meshctl job logs %s",
					ErrCrashed, m.crashCause(ctx, ev.Receipt.Value), ref.JobID())
			case ev.Kind == wire.Paused:
				return ev, errors.New("the replica has used up its --max-total budget")
			case ev.Kind == wire.Ended:
				return ev, fmt.Errorf("%w; see meshctl job logs %s",
					cmp.Or(ev.Err, &wire.Error{Text: "the replica's job has ended"}), ref.JobID())
			}
		}
	}
	return waiting, context.Cause(ctx)
}

// stop cancels a job and waits briefly for its settlement.
func (m Mesh) stop(ctx context.Context, ref record.Ref) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	if err := client.Retry(ctx, func() error { return m.Client.Cancel(ctx, ref) }); err == nil {
		_, _ = m.await(ctx, ref, wire.Ended) // The gateway settles the job even if this wait times out.
	} else if !wire.Is(err, wire.NotFound) {
		m.Log.Warn("could not cancel replica; it will end at its timeout", "job", ref.JobID(), "why", err)
	}
}
