package engine

import (
	"crypto/sha256"
	"errors"
	"io"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/trace"
)

// submitProbed runs a command list in parts, and answers the probe between them. The guest cannot tell the difference:
// an invalid list still fails as a whole, and the extra submissions are left out of the event numbers.
func (t *tracer) submitProbed(cmds []kernel.Command) (ev kernel.Event, err error) {
	device, p, number := t.r.gpu.device, t.again.Probe, t.pending.Calls
	from, parts := 0, 0
	submit := func(to int) {
		if from < to && err == nil {
			ev, err = device.Submit(cmds[from:to])
			from, parts = to, parts+1
		}
	}
	for i, call := range kernel.Calls(cmds) {
		if number++; number != p.Open && !slices.Contains(p.Calls, number) || err != nil {
			continue
		}
		if from == 0 && !isValid(device, cmds) {
			break
		}
		submit(i)
		if number == p.Open {
			err = errors.Join(err, t.open(call, func() error { submit(i + len(call)); return err }))
		} else {
			submit(i + len(call))
			if err == nil {
				err = t.digest(number)
			}
		}
		if err != nil {
			t.r.abort(err)
		} else if number == p.Last() {
			t.r.stop(sandbox.Cancelled, "the probe is answered")
			return 0, errStopped
		}
	}
	submit(len(cmds))
	if len(cmds) == 0 {
		return device.Submit(cmds)
	}
	if err == nil {
		t.extraEvents += kernel.Event(parts - 1)
	}
	return ev - t.extraEvents, err
}

// isValid reports whether the device would accept a command list.
func isValid(device Accelerator, cmds []kernel.Command) bool {
	held := map[kernel.Buffer]kernel.HeldBuffer{}
	for _, b := range device.Save().Buffers {
		held[b.Handle] = b
	}
	check := kernel.Checker{
		Size:  func(b kernel.Buffer) uint64 { return held[b].Size },
		Fixed: func(b kernel.Buffer) bool { return held[b].Loaded != "" },
	}
	_, _, err := check.List(cmds, kernel.Reference{})
	return err == nil
}

// digest hashes the run's state after a kernel call. It includes the chain, so that a difference persists even after
// the memory that held it has been overwritten.
func (t *tracer) digest(call uint64) error {
	t.settle()
	sum, err := hashMemory(t.r.gpu.device, t.r.gpu.device.Save().Buffers)
	if i := slices.Index(t.again.Probe.Calls, call); i < len(t.answer.Digests) {
		t.answer.Digests[i] = sha256.Sum256(append(sum, t.pending.Chain[:]...))
	}
	return err
}

// open hashes the opening of a call before and after the callback runs it.
func (t *tracer) open(call []kernel.Command, run func() error) (err error) {
	salt := sha256.Sum256(append([]byte("idlemesh opening"), t.r.spec.Seed...))
	export := io.Discard
	if t.again.Export && openingSize(call) <= trace.MaxOpening {
		if export, err = t.r.rawHost.Create(sandbox.Opening); err != nil {
			return err
		}
	}
	return t.r.openCall(&t.answer, salt, call, export, run)
}
