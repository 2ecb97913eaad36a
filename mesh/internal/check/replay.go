package check

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// A rank of a pool may be lost without a trace of its last steps, although the other ranks have used its responses.
// This file verifies such responses by sending the rank's messages to a new run.

// ReplayPart returns the part that verifies what a lost rank has contributed to a pool. The rank had resumed from the
// given snapshot, unless that is zero. It reports false if the rank has never responded.
//
// The new run sees another device than the lost one did, so a difference taints the pool's result but blames nobody.
func (r *Runner) ReplayPart(
	task wire.Recomputation, shard uint32, origin record.Blob, all []Relayed,
) (_ Part, responded bool, _ error) {
	var requests, responses []byte
	var missed, uncertain bool
	for _, x := range all {
		if x.Response == (trace.Digest{}) {
			missed = true
			continue
		}
		uncertain = missed
		requests = append(requests, x.Request[:]...)
		responses = append(responses, x.Response[:]...)
	}
	if len(requests) == 0 {
		return Part{}, false, nil
	}
	ref, err := r.Blobs.PutBytes(requests)
	task.Trace = record.Trace{Events: record.Blob{Ref: ref, Size: uint64(len(requests))}}
	task.Resume, task.Replay = origin, &wire.Replay{Shard: shard}
	want := blob.Sum(responses)
	return Part{task, func(got wire.Recomputed) Verdict {
		switch {
		case got.Outputs == want:
			return Verdict{Result: record.CheckPassed}
		case got.Trace.Constrained:
			return skipped(TooLarge, "the checker lacks the memory to replay a lost rank")
		case uncertain:
			return skipped(NoData, "it is unknown which messages a lost rank has received")
		}
		return rejected(record.CheckTainted, fmt.Sprintf("a lost attempt of task %d has sent wrong messages", shard))
	}}, true, err
}

// A replayHost is a host that sends requests.
type replayHost struct {
	*host
	requests chan sandbox.Request
	traced   *bytes.Buffer // the events of the new run
}

// Create implements sandbox.Host.
func (h replayHost) Create(name string) (io.WriteCloser, error) {
	if name == sandbox.Events {
		return nopCloser{h.traced}, nil
	}
	return h.host.Create(name)
}

// wasRefusedMemory reports whether the device has refused a buffer to the run, which must have ended.
func (h replayHost) wasRefusedMemory() bool {
	for e, err := range trace.All(h.traced) {
		if err == nil && e.Kind == trace.Refusal {
			return true
		}
	}
	return false
}

// Requests implements sandbox.Server.
func (h replayHost) Requests() <-chan sandbox.Request { return h.requests }

// replay runs a task with wire.Recomputation.Replay.
func (r *Runner) replay(ctx context.Context, run Run) (got wire.Recomputed, _ error) {
	if run.Message == nil {
		return got, errors.New("replay: the job is not a pool")
	}
	digests, err := r.Blobs.Bytes(run.Trace.Events.Ref, trace.Max)
	if err != nil {
		return got, err
	}
	h := replayHost{newHost(r.Blobs, nil), make(chan sandbox.Request), new(bytes.Buffer)}
	h.snapshot = io.Discard
	defer h.Close()
	run.Shard = run.Replay.Shard
	s, err := r.spec(h.host, run)
	if err != nil {
		return got, err
	}
	s.Trace.Recompute, s.Limits.Fuel = nil, run.Job.Value.Limits.Fuel

	ctx, stop := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop(nil)
	running.Go(func() {
		res, err := r.Pool.ExecuteOn(ctx, run.Worker, cmp.Or(run.Devices, record.FirstDevice), s, h)
		stop(cmp.Or(err, fmt.Errorf("replay: the task has ended early as %v: %s", res.End, res.Error)))
	})
	var responses []byte
	for digest := range slices.Chunk(digests, len(trace.Digest{})) {
		request, err := run.Message(ctx, trace.AsDigest(digest))
		if err != nil {
			return got, err
		}
		response, err := h.exchange(ctx, request)
		if err != nil {
			return got, err
		}
		responses = append(responses, response[:]...)
	}
	stop(nil)
	running.Wait()
	return wire.Recomputed{Outputs: blob.Sum(responses), Trace: trace.State{Constrained: h.wasRefusedMemory()}}, nil
}

// exchange sends a request to the run, and returns the digest of its response.
func (h replayHost) exchange(ctx context.Context, request []byte) (trace.Digest, error) {
	answer := make(chan []byte, 1)
	select {
	case h.requests <- sandbox.Request{Body: request, Answer: answer}:
	case <-ctx.Done():
	}
	select {
	case response := <-answer:
		return trace.DigestOf(response), nil
	case <-ctx.Done():
	}
	if len(answer) > 0 { // The run has ended with this response.
		return trace.DigestOf(<-answer), nil
	}
	return trace.Digest{}, context.Cause(ctx)
}
