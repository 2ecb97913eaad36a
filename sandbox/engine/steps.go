package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/sys"

	"idlemesh/sandbox"
	"idlemesh/sandbox/snapshot"
)

// initialize calls what a library for WASI has in the place of a _start.
func (r *run) initialize(ctx context.Context, g api.Module) error {
	f := g.ExportedFunction("_initialize")
	if f == nil {
		return nil
	}
	if _, err := f.Call(ctx); err != nil {
		return err
	}
	return resetDepth(g)
}

// steps calls the guest's step until that says that there is no more to do. Between two of
// them nothing of the guest is on a stack, so all that it is can be saved.
func (r *run) steps(ctx context.Context, m *module, g api.Module) error {
	step := g.ExportedFunction("step")
	for {
		began := time.Now()
		more, err := step.Call(ctx)
		if err != nil || uint32(more[0]) == 0 {
			return err
		}
		if err := r.between(ctx, m, g, time.Since(began)); err != nil {
			return err
		}
	}
}

// between does what falls due between two steps. A step may be so short that it never asks
// for fuel by itself; the last took so long.
func (r *run) between(ctx context.Context, m *module, g api.Module, took time.Duration) error {
	r.fuel.take(sandbox.EachFuel)
	short := int64(r.fuel.left.Get()) < 0
	if short && r.control != nil {
		r.control.Wait(r.life.ctx)
	}
	if r.due() {
		return sys.NewExitError(stoppedCode)
	}
	if short {
		r.fuel.refill()
	}
	if err := resetDepth(g); err != nil {
		return err
	}
	by := r.leaves()
	last := !by.IsZero() && r.task.save != nil && r.task.save.why == "" && time.Until(by) < 2*took+lastSaveMargin
	if !last && !r.task.save.due(r) {
		return nil
	}
	was := r.task.save.next
	if err := r.takeSnapshot(ctx, m, g); err != nil || !last || r.task.save.next == was {
		return err
	}
	return r.lose(errLeft)
}

// lastSaveMargin is how long before it has to be gone a run is saved for the last time, beside the
// time that two steps may take.
const lastSaveMargin = 5 * time.Second

// errLeft ends a run that another node goes on with.
var errLeft = errors.New("it has left this node, and was saved before")

// A saver keeps what snapshots need and a run would forget: all that it has written. Its
// methods do nothing on nil.
type saver struct {
	every uint64 // nanoseconds that the run is busy between two snapshots
	next  uint64
	why   string // there can be none; empty while there can
	told  bool

	room    int // bytes that may still be kept
	streams map[string][]byte
	log     []snapshot.Line
}

// maxKept bounds what a run may have written that is still to be saved, in bytes.
const maxKept = 64 << 20

func (r *run) saver(m *module) *saver {
	if !m.steps || r.spec.Every == 0 || r.spec.Replay.Size > 0 {
		return nil
	}
	why := m.bound
	if len(r.spec.Secrets) > 0 {
		why = "its memory may hold secrets, which no disk may"
	}
	// The first comes early: until then all would be lost.
	return &saver{every: r.spec.Every, next: r.spec.Every / 4, why: why, room: maxKept, streams: map[string][]byte{}}
}

func (s *saver) keep(name string, p []byte) {
	if s == nil || s.why != "" {
		return
	}
	if s.room -= len(p); s.room < 0 {
		s.never(fmt.Sprintf("the run has written more than %d MiB to its streams", maxKept>>20))
		return
	}
	s.streams[name] = append(s.streams[name], p...)
}

func (s *saver) line(level sandbox.Level, text string) {
	if s != nil && s.why == "" {
		s.log = append(s.log, snapshot.Line{Level: uint8(level), Text: text})
	}
}

// never ends the saving for good.
func (s *saver) never(why string) { s.why, s.streams, s.log = why, nil, nil }

// tee keeps what goes to a transcript.
func (s *saver) tee(w io.WriteCloser) io.WriteCloser {
	if s == nil {
		return w
	}
	return kept{w, s}
}

type kept struct {
	io.WriteCloser
	s *saver
}

// Write implements io.Writer.
func (k kept) Write(p []byte) (int, error) {
	k.s.keep(sandbox.Transcript, p)
	return k.WriteCloser.Write(p)
}

// due reports whether it is time for a snapshot.
func (s *saver) due(r *run) bool {
	if s == nil || s.told {
		return false
	}
	return r.busy() >= s.next || s.why != ""
}

// busy is how long the run has worked, in nanoseconds: a unit of fuel takes about one.
func (r *run) busy() uint64 {
	n := r.fuel.used()
	if r.life.acc != nil {
		n += r.life.acc.Spent().Busy
	}
	return n
}
