package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/gpu/model/protocol"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

const (
	// pollTime is the longest that a call to a split replica waits for a micro-batch. An empty reply then shows that
	// the replica is alive, even while it replaces a stage.
	pollTime = 100 * time.Millisecond
	// stageTimeout, plus three times a stage's slowest call, is how long a call to it may take. The gateway reports a
	// lost node much sooner, so this only catches a stage that hangs.
	stageTimeout = time.Minute
	// stageRetries is how many failed calls in a row a stage survives.
	stageRetries = 5
	// maxReplacements is how often in a row a stage is replaced without having answered a call.
	maxReplacements = 2
)

// A stageRouter presents the jobs of a split model as the Job of one replica. It carries each micro-batch from the head
// stage through the others and back, with one call at a time to each stage, so that they all work at once.
//
// It replaces any lost stage but the head, whose loss ends the replica.
type stageRouter struct {
	replace func(ctx context.Context, stage int, lost record.NodeID) (Job, error)
	trace   func(StageCall)
	log     *slog.Logger
	head    Job
	rate    record.Amount // the rate at which the replica's work is billed
	wake    []chan struct{}

	mu     sync.Mutex
	jobs   []Job
	queues [][]protocol.MicroBatch // for each stage
	// The epoch counts the times that all micro-batches were dropped. One that was with a stage then is dropped later.
	epoch   int
	restart bool // the head has yet to learn that they were dropped
	more    bool // see protocol.HeadReply
}

func newStageRouter(
	jobs []Job, replace func(context.Context, int, record.NodeID) (Job, error), trace func(StageCall), log *slog.Logger,
) *stageRouter {
	p := &stageRouter{
		replace: replace, trace: trace, log: log, head: jobs[0], jobs: jobs,
		queues: make([][]protocol.MicroBatch, len(jobs)),
	}
	for _, job := range jobs {
		p.rate, p.wake = max(p.rate, job.Rate), append(p.wake, make(chan struct{}, 1))
	}
	return p
}

// The job method returns the replica's Job. Micro-batches move only while its Wait function runs.
func (p *stageRouter) job() Job {
	whole := Job{
		Name: p.head.Name, Node: p.head.Node, Rate: p.rate, Escrow: p.head.Escrow, Renew: p.head.Renew,
		Call: p.call, Wait: p.run, Stop: p.stop,
	}
	for _, job := range p.jobs {
		whole.RoundTrip += job.RoundTrip
		if job.Renew.Before(whole.Renew) {
			whole.Renew = job.Renew
		}
	}
	return whole
}

// shareOf returns the weight that converts a job's work to the replica's rate.
func (p *stageRouter) shareOf(job Job) uint64 {
	if p.rate == 0 {
		return protocol.FullShare
	}
	return record.MulDiv(uint64(job.Rate), protocol.FullShare, uint64(p.rate))
}

func (p *stageRouter) stop() {
	var stopping sync.WaitGroup
	defer stopping.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, job := range p.jobs {
		if job.Stop != nil {
			stopping.Go(job.Stop)
		}
	}
}

// dropLocked drops all micro-batches.
func (p *stageRouter) dropLocked() {
	clear(p.queues)
	p.epoch, p.restart = p.epoch+1, true
	signal(p.wake[0])
}

// forward queues a micro-batch for a stage, unless it is from an earlier epoch.
func (p *stageRouter) forward(b protocol.MicroBatch, to, epoch int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b.Number != 0 && epoch == p.epoch {
		p.queues[to] = append(p.queues[to], b)
		signal(p.wake[to])
	}
}

// nextHeadCall waits until there is a reason to call the head, and reports false if there is none within pollTime.
func (p *stageRouter) nextHeadCall(
	ctx context.Context, c protocol.Call, size int,
) (q protocol.HeadCall, epoch int, ok bool) {
	poll := time.After(pollTime)
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.Reset {
		p.dropLocked()
	}
	for len(c.Start)+len(c.Cancel)+len(p.queues[0]) == 0 && !p.restart && !p.more {
		p.mu.Unlock()
		select {
		case <-p.wake[0]:
			p.mu.Lock()
			continue
		case <-poll:
		case <-ctx.Done():
		}
		p.mu.Lock()
		return q, 0, false
	}
	if queue := p.queues[0]; len(queue) > 0 && (len(c.Start) == 0 ||
		size+activationBytes(queue[0]) <= protocol.MaxBytes) {
		q.Done, p.queues[0] = queue[0], queue[1:]
	}
	q.Restart, p.restart, q.Share = p.restart, false, p.shareOf(p.head)
	return q, p.epoch, true
}

func activationBytes(b protocol.MicroBatch) (n int) {
	for _, pass := range b.Passes {
		n += len(pass.Activations)
	}
	return n
}

func (p *stageRouter) call(ctx context.Context, b []byte) ([]byte, error) {
	c, err := protocol.Decode[protocol.Call](b)
	if err != nil {
		return nil, err
	}
	q, epoch, ok := p.nextHeadCall(ctx, c, len(b))
	if !ok {
		return protocol.Encode(protocol.Reply{}), nil
	}
	for i := range q.Done.Passes { // The head has kept the chunks.
		q.Done.Passes[i].Chunks = nil
	}
	q.Call = b
	began := time.Now()
	if b, err = p.head.Call(ctx, protocol.EncodeSplit(q)); err != nil {
		return nil, err // The next call is a reset, unless the replica ends.
	}
	reply, err := protocol.DecodeSplit[protocol.HeadReply](b)
	if err != nil {
		return nil, errInvalidReply
	}
	p.traced(0, reply.Next, began)
	p.forward(reply.Next, 1, epoch)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.more = reply.More
	if len(p.queues[1]) > 2*len(p.jobs) { // An honest head has at most one micro-batch in flight for each stage.
		return nil, errInvalidReply
	}
	return reply.Reply, nil
}

func (p *stageRouter) traced(stage int, b protocol.MicroBatch, began time.Time) {
	if p.trace == nil {
		return
	}
	call := StageCall{Replica: p.head.Name, Stage: stage, MicroBatch: b.Number, Began: began, Took: time.Since(began)}
	for _, pass := range b.Passes {
		for _, c := range pass.Chunks {
			call.Tokens += c.Tokens
		}
	}
	p.trace(call)
}

// run drives the stages until the head ends, a stage cannot be replaced, or ctx is cancelled.
func (p *stageRouter) run(ctx context.Context) error {
	stages, ctx := errgroup.WithContext(ctx)
	for i, job := range slices.Clone(p.jobs)[1:] {
		stages.Go(func() error { return p.keepStage(ctx, i+1, job) })
	}
	stages.Go(func() error { return p.head.Wait(ctx) })
	return stages.Wait()
}

// keepStage drives a stage, and replaces its job whenever that fails.
func (p *stageRouter) keepStage(ctx context.Context, i int, job Job) error {
	var stopping sync.WaitGroup
	defer stopping.Wait()
	for unproven := 0; ; unproven++ {
		answered, why := p.driveStage(ctx, i, job)
		if answered {
			unproven = 0
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		} else if unproven >= maxReplacements {
			return fmt.Errorf("stage %d keeps failing: %v", i+1, why)
		}
		p.log.Warn("replacing a stage", "stage", i+1, "node", job.Node.Short(), "why", why)
		p.setJob(i, Job{})
		stopping.Go(job.Stop)
		var err error
		if job, err = p.replace(ctx, i, job.Node); err != nil {
			return fmt.Errorf("stage %d was lost and could not be replaced: %v", i+1, err)
		}
		p.setJob(i, job)
		p.log.Info("stage ready", "stage", i+1, "node", job.Node.Short(), "job", job.Name)
	}
}

// setJob changes the job of a stage. A new job has an empty KV cache, so the head must then start again.
func (p *stageRouter) setJob(i int, job Job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.jobs[i] = job
	if job.Call != nil {
		p.dropLocked()
	}
}

// driveStage passes micro-batches through a job until that fails, and reports whether any has passed.
func (p *stageRouter) driveStage(ctx context.Context, i int, job Job) (answered bool, _ error) {
	ctx, end := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer end(nil)
	watch.Go(func() { end(job.Wait(ctx)) })
	for slowest := time.Duration(0); ctx.Err() == nil; {
		b, epoch := p.take(i)
		if b.Number == 0 {
			select {
			case <-p.wake[i]:
			case <-ctx.Done():
			}
			continue
		}
		began := time.Now()
		b.Share = p.shareOf(job)
		if b, err := callStage(ctx, job, b, stageTimeout+3*slowest); err != nil {
			end(err)
		} else {
			answered, slowest = true, max(slowest, time.Since(began))
			p.traced(i, b, began)
			p.forward(b, (i+1)%len(p.wake), epoch)
		}
	}
	return answered, context.Cause(ctx)
}

// take removes the next micro-batch from a stage's queue. Its Number is zero if there is none.
func (p *stageRouter) take(i int) (b protocol.MicroBatch, epoch int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.queues[i]) > 0 {
		b, p.queues[i] = p.queues[i][0], p.queues[i][1:]
	}
	return b, p.epoch
}

func callStage(
	ctx context.Context, job Job, b protocol.MicroBatch, timeout time.Duration,
) (protocol.MicroBatch, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errors.New("the stage did not answer in time"))
	defer cancel()
	request := protocol.EncodeSplit(b)
	response, err := job.Call(ctx, request)
	for try := 0; wire.Is(err, wire.Unavailable) && try < stageRetries && delay.Sleep(ctx, retryPause); try++ {
		response, err = job.Call(ctx, request)
	}
	if err != nil {
		return b, cmp.Or(context.Cause(ctx), err)
	}
	got, err := protocol.DecodeSplit[protocol.MicroBatch](response)
	if err != nil || !sameShape(got, b) {
		return b, errInvalidReply
	}
	return got, nil
}

// sameShape reports whether a stage has changed only the activations and the work of a micro-batch.
func sameShape(a, b protocol.MicroBatch) bool {
	return a.Number == b.Number && slices.EqualFunc(a.Passes, b.Passes, func(x, y protocol.Pass) bool {
		return x.Prefill == y.Prefill && x.Work >= y.Work && reflect.DeepEqual(x.Chunks, y.Chunks)
	})
}
