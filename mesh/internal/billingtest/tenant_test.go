package billingtest

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// A tenant runs the schedule's jobs and commands in the background.
type tenant struct {
	*client.Client
	ctx     context.Context // ends when the tenant switches off
	cancel  func()
	running sync.WaitGroup
	busy    atomic.Int32
	current atomic.Pointer[job]
	jobs    []*job // may be read only while the tenant is idle
}

// A job is what the tenant knows about one of its jobs.
type job struct {
	wire.JobInfo // only the ID and the terms
	right        string
	stdout       record.Blob
	succeeded    bool // the mesh has at some time reported a success
	isRead       bool
	isErased     atomic.Bool
	isWrong      bool // the output or a response
	calls        callHistory
}

func (w *world) inBackground(what string, f func(context.Context) error) {
	w.tenant.busy.Add(1)
	w.tenant.running.Go(func() {
		defer w.tenant.busy.Add(-1)
		err := f(w.tenant.ctx)
		w.logf("tenant: %s: %v", what, err)
	})
}

func (w *world) stopTenant() {
	w.tenant.cancel()
	w.tenant.running.Wait()
}

// retry repeats a command for longer than a brief fault lasts.
func retry(ctx context.Context, command func() error) error {
	err := command()
	for pause := time.Second; err != nil && pause < 2*longOutage && delay.Sleep(ctx, pause); pause *= 2 {
		err = command()
	}
	return err
}

func (w *world) startTenant() {
	w.after(stepTime, w.setAsks)
	w.inBackground("run", func(ctx context.Context) error {
		r, right := w.request(steps)
		first, err := w.runJob(ctx, r, right)
		if err != nil || w.kind != streamed || !first.isRead {
			return err
		}
		r, right = w.request(steps + 1)
		stored := &client.Stored{Blob: first.stdout, Gateways: first.Terms.Gateways()}
		r.Inputs = []client.Input{{Name: "state", Stored: stored}}
		if _, err = w.runJob(ctx, r, right); err != nil {
			return err
		}
		_, err = w.tenant.Erase(ctx, first.Job, first.Terms)
		return err
	})
}

// request returns a job of the schedule's kind, and what it must print.
func (w *world) request(steps int) (_ client.Request, right string) {
	p, right := meshtest.Adder(steps, 1)
	p.Pause, p.Serves, p.Pools, p.Durable = stepTime, w.kind == served, w.kind == pooled, w.kind == durable
	if w.gateway == small || w.otherIsSmall {
		p.Padding = tooLittleMemory
	}
	r := client.Request{
		Module: p.Wasm(), MaxPrice: meshtest.Price, MaxTotal: meshtest.Price, Retries: 3, Verify: w.verify,
		Expires: time.Minute, Limits: record.Limits{Wall: 40_000, Memory: 64 << 20, Output: 1 << 20},
	}
	switch w.kind {
	case pooled:
		r.Pool, r.Elastic, r.Shards = true, true, 2
		right = "\x00\x00\x00\x00"
	case served:
		r.Service, r.Limits.Wall = true, 4000
		right = ""
	case durable:
		r.Expires, r.Limits.Wall = 10*time.Minute, uint64(w.serviceTime().Milliseconds())
		right = ""
		if w.isPreempted {
			r.Tier, r.Preemptions = record.Bronze, 1
		}
	}
	if w.audited {
		r.Audit = record.AuditAny
	}
	if w.tightBudget {
		r.MaxTotal = account.Charge(highFloor, w.stepWork*record.Work(steps)/2)
	}
	return r, right
}

// runJob submits a job, waits for its end, and reads its result.
func (w *world) runJob(ctx context.Context, r client.Request, right string) (*job, error) {
	var signed client.Signed
	err := retry(ctx, func() (err error) {
		if signed.Body == nil {
			signed, err = w.tenant.Prepare(ctx, r)
		}
		if err == nil {
			_, err = w.tenant.Send(ctx, signed)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	j := &job{Job: signed.Job.Ref(), Terms: signed.Job.Value, right: right}
	w.tenant.jobs = append(w.tenant.jobs, j)
	w.tenant.current.Store(j)
	if r.Service {
		w.callService(ctx, j)
	} else if w.kind == durable {
		w.callInOrder(ctx, j)
	}
	return j, retry(ctx, func() error { return w.awaitResult(ctx, j) })
}

func (w *world) callService(ctx context.Context, j *job) {
	for i := 0; i < steps && delay.Sleep(ctx, stepTime); i++ {
		sums, err := w.tenant.Call(ctx, j.Job, []byte{byte(i)})
		if err == nil && !bytes.Equal(sums[:4], sums[4:8]) {
			j.isWrong = true
		}
	}
}

func (w *world) awaitResult(ctx context.Context, j *job) error {
	for _, err := range w.tenant.Watch(ctx, j.Job, false) {
		if err != nil {
			return err
		}
	}
	for info, err := range w.tenant.Jobs(ctx, wire.JobsRequest{Prefix: j.Job.String()}) {
		if err != nil {
			return err
		}
		w.logf("tenant: the job has ended as %v: %v", info.Reason, info.Err)
		if info.Reason == record.Finished && info.Err == nil {
			j.succeeded = true
			return w.readResult(ctx, j)
		}
	}
	return nil
}

func (w *world) readResult(ctx context.Context, j *job) error {
	for task, err := range w.tenant.Tasks(ctx, j.Job) {
		if err != nil || task.Receipt == nil || j.isErased.Load() {
			return err
		}
		var printed bytes.Buffer
		m, err := w.tenant.Manifest(ctx, task.Receipt.Value)
		if err == nil && m.Stdout.Size > 0 {
			err = w.tenant.Read(ctx, m.Stdout, 0, &printed, nil)
		}
		if err != nil {
			return err
		}
		j.stdout = m.Stdout
		j.isWrong = j.isWrong || printed.String() != j.right
	}
	j.isRead = true
	return nil
}
