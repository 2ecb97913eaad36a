package engine

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/tetratelabs/wazero/api"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
	"idlemesh/sandbox/trace"
	"idlemesh/sandbox/transcript"
)

// checkpointsPerInterval is the maximum number of guest checkpoints that are stored during one snapshot interval
// (Spec.Every). The limit exists because storing a checkpoint writes all of its data, which is expensive.
const checkpointsPerInterval = 60

// checkpoint implements the checkpoint host call, which stores the guest's own saved state.
func checkpoint(_ context.Context, r *run, mem api.Memory, s []uint64) {
	b, err := span(mem, s[0], s[1])
	if err != nil || len(b) > maxKept {
		return
	}
	// Charge for the bytes even if the checkpoint is skipped, so that fuel use does not depend on timing.
	r.sys.moved += uint64(len(b))
	early := r.preemptDeadline().IsZero() &&
		time.Since(r.task.checkpointAt) < time.Duration(r.spec.Every/checkpointsPerInterval)
	if early || len(b) == 0 || r.task.save != nil || r.spec.Every == 0 || r.spec.Replay.Size > 0 ||
		len(r.spec.Secrets) > 0 || r.tracer != nil && r.spec.Trace.NoCheckpoints {
		return
	}
	r.task.checkpointAt = time.Now()
	if err := r.writeCheckpoint(b); err != nil {
		r.abort(err)
	}
}

func (r *run) writeCheckpoint(b []byte) error {
	r.fuel.used() // Update the cached fuel count, which r.usage reports.
	used := r.usage()
	used.Fuel, used.Work = used.Fuel+r.task.earlier.Fuel, used.Work+r.task.earlier.Work
	used.FLOP, used.Bytes = used.FLOP+r.task.earlier.FLOP, used.Bytes+r.task.earlier.Bytes
	out, err := r.rawHost.Create(sandbox.Snapshot)
	if err != nil {
		return err
	}
	w, err := snapshot.NewWriter(out, snapshot.State{Ran: r.eng.cfg.Ran, Guest: uint64(len(b)), Fuel: used.Fuel,
		Device: &kernel.Held{Picos: used.Work * 1000, FLOP: used.FLOP, Bytes: used.Bytes}})
	if err == nil {
		_, err = w.Write(b)
	}
	if err == nil {
		err = w.Flush()
	}
	if err = errors.Join(err, out.Close()); err == nil {
		r.rawHost.Event(sandbox.Event{Kind: sandbox.Saved, Used: &used})
	}
	return err
}

// loadCheckpoint reads the checkpoint that the guest stored in an earlier run of the task.
func (r *run) loadCheckpoint() error {
	at, err := r.rawHost.Open(r.spec.Resume.Blob)
	if err != nil {
		return err
	}
	in, s, err := snapshot.NewReader(io.NewSectionReader(at, r.spec.Resume.Offset, r.spec.Resume.Size))
	if err != nil {
		return err
	}
	if s.Guest == 0 || s.Guest > maxKept || s.Device == nil {
		return fmt.Errorf("%w: invalid guest checkpoint of %d bytes", snapshot.ErrFormat, s.Guest)
	}
	r.task.earlier = sandbox.Usage{
		Fuel: s.Fuel, Work: s.Device.Picos / 1000, FLOP: s.Device.FLOP, Bytes: s.Device.Bytes,
	}
	r.task.checkpoint = make([]byte, s.Guest)
	if _, err := in.Read(r.task.checkpoint); err != nil {
		return err
	}
	return in.End()
}

// preemptDeadline returns the time by which the run must leave this node, or zero if no preemption is pending.
func (r *run) preemptDeadline() time.Time {
	if r.control == nil {
		return time.Time{}
	}
	return r.control.Leave()
}

// preemptNotice tells the guest how many milliseconds remain until preemption. The value is external input, so it is
// recorded in the transcript.
func preemptNotice(_ context.Context, r *run, _ api.Memory, s []uint64) {
	var left []byte
	if deadline := r.preemptDeadline(); !deadline.IsZero() {
		left = binary.LittleEndian.AppendUint64(nil, uint64(max(time.Until(deadline).Milliseconds(), 0)))
	}
	s[0] = math.MaxUint64 // The guest reads -1.
	if left = r.tracer.optional(trace.Notice, left); len(left) == 8 {
		s[0] = binary.LittleEndian.Uint64(left)
	}
	if r.recorder != nil {
		e, _ := r.recorder.record(transcript.Event{Op: transcript.Notice, Value: s[0]}, nil) // a failure stops the run
		s[0] = e.Value
	}
}

// restore copies the last checkpoint to the guest. The data is external input, so it is recorded in the transcript.
func restore(_ context.Context, r *run, mem api.Memory, s []uint64) {
	b := r.tracer.optional(trace.Restore, r.task.checkpoint)
	if r.recorder != nil {
		e, err := r.recorder.record(transcript.Event{Op: transcript.Restore, Data: b}, nil, uint64(uint32(s[1])))
		if err != nil {
			s[0] = 0
			return
		}
		b = e.Data
	}
	r.sys.moved += copyToGuest(mem, s[0], s[1], b)
	s[0] = uint64(len(b))
}
