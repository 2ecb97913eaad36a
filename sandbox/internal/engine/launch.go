package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/tetratelabs/wazero/api"

	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
)

// A listedMap is a Map that a guest has asked for.
type listedMap struct {
	kernel.Map
	kernel  *custom.Kernel
	address uint64 // of its request
	err     error  // why it cannot run
}

// launch implements the host function launch.
func launch(_ context.Context, r *run, mem api.Memory, s []uint64) (uint64, error) {
	if !r.spec.Kernels.HasLaunch() {
		return kernel.LaunchFailed, errNoOwnKernels
	}
	cmds, err := r.decodeCommands(mem, s[0], uint32(s[1]))
	if err != nil {
		return kernel.LaunchFailed, err
	}
	if len(cmds) == 0 {
		return kernel.LaunchFailed, fmt.Errorf("%w: a list has at least one command", kernel.ErrCommand)
	}
	r.gpu.own.beginCall()
	maps, err := r.readMaps(mem, cmds)
	if err != nil {
		return kernel.LaunchFailed, err
	}
	err = r.runList(mem, cmds, maps, uint32(s[2]))
	if fault, ok := errors.AsType[*custom.Fault](err); ok {
		return kernel.LaunchFaulted + uint64(fault.Map%len(maps)), err
	}
	return status(err), err
}

// readMaps returns the Maps of a list, and checks that its other commands belong to the run's version.
func (r *run) readMaps(mem api.Memory, cmds []kernel.Command) (maps []listedMap, err error) {
	for i := range cmds {
		c := &cmds[i]
		if c.Op != kernel.Launch {
			if c.Op.IsOwn() || !r.spec.Kernels.Has(c.Op) {
				return nil, fmt.Errorf("command %d: %w: no kernel has number %d", i, kernel.ErrCommand, c.Op)
			}
			continue
		}
		if *c != kernel.MapCommand(c.Params[0], c.Flags == kernel.KeepRows) {
			return nil, fmt.Errorf("command %d: %w: a launch has only an address and the flag 1", i, kernel.ErrCommand)
		}
		m, err := r.readMap(mem, uint64(c.Params[0]))
		m.KeepsRows, m.err = c.Flags == kernel.KeepRows, err
		maps = append(maps, m)
	}
	return maps, nil
}

// runList runs a list a number of times, or until the end of the time in which a fault shows.
func (r *run) runList(mem api.Memory, cmds []kernel.Command, maps []listedMap, times uint32) error {
	q := custom.NewQueue(mapDevice{r})
	_, err := kernels(func(ctx context.Context, r *run, _ api.Memory, _ []uint64) (_ uint64, err error) {
		for i := uint32(0); i < times && err == nil && !q.HasFaulted(); i++ {
			r.fuel.take(uint64(len(maps)) * sandbox.EachFuel) // A Map without items makes no command.
			if err = ctx.Err(); err == nil {
				err = enqueue(q, cmds, maps, uint64(i))
			}
		}
		return 0, cmp.Or(err, q.Close())
	})(r.life.ctx, r, mem, nil)
	for i := range maps {
		maps[i].storeEstimate(mem)
	}
	for k, fuel := range q.MostFuel {
		r.profiler.noteOwnKernel(k, fuel)
	}
	return err
}

// enqueue adds one repetition of a list to a queue.
func enqueue(q *custom.Queue, cmds []kernel.Command, maps []listedMap, repetition uint64) (err error) {
	for i := 0; i < len(cmds) && err == nil; i++ {
		switch c := cmds[i]; {
		case c.Op != kernel.Launch:
			c.Advance(repetition)
			err = q.Add(&c)
		case maps[0].err != nil:
			q.Refuse(maps[0].err)
			maps = maps[1:]
		default:
			err, maps = q.Map(maps[0].kernel, &maps[0].Map), maps[1:]
		}
	}
	return err
}
