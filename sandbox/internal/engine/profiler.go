package engine

import (
	"context"
	"slices"
	"time"

	"github.com/tetratelabs/wazero/api"

	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/profile"
	"idlemesh/sandbox"
)

// A profilingDevice is an Accelerator that can time each kernel.
type profilingDevice interface {
	StartProfile()
	Profile() []profile.Kernel
}

// A profiler times a guest's device calls.
type profiler struct {
	profile.Run
	began     time.Time
	inDevice  time.Duration
	submitted bool        // the guest has neither read nor waited since its last submission
	own       profile.Run // a row for each own kernel of table 8, of which the device reports only the total
	// tagged holds the name and the fuel of every other own kernel, by the name of the device's row.
	tagged map[string]profile.Kernel
}

// profiled makes the device call with the given name report to the run's profiler, if there is one.
func profiled(name string, body hostFunc) hostFunc {
	return func(ctx context.Context, r *run, mem api.Memory, stack []uint64) {
		if r.profiler != nil {
			defer r.profiler.record(name, time.Now())
		}
		body(ctx, r, mem, stack)
	}
}

// record accounts for a device call that has just returned. The first read or wait after a submission counts as a
// stall, and any other call but a submission as a transfer.
func (p *profiler) record(call string, began time.Time) {
	took := time.Since(began)
	p.inDevice += took
	switch {
	case call == "map", call == "launch":
		p.Submits++
	case call == "submit":
		p.Submits++
		p.submitted = true
	case p.submitted && (call == "read" || call == "read_to_reply" || call == "wait"):
		p.Stalls++
		p.Stalled += took
		p.submitted = false
	default:
		p.Transfers += took
	}
}

// finishProfile returns the profile of a run whose guest has ended, or nil if the run is not profiled.
func (r *run) finishProfile(used sandbox.Usage) *profile.Run {
	p := r.profiler
	if p == nil {
		return nil
	}
	p.Elapsed = time.Since(p.began)
	p.Wasm = max(p.Elapsed-p.inDevice-time.Duration(used.Idle)*time.Millisecond, 0)
	p.Fuel = r.sinceResume(used).Fuel
	if d, ok := r.gpu.device.(profilingDevice); ok {
		p.Kernels = p.withOwnKernels(d.Profile())
	}
	return &p.Run
}

// customRow returns the sums over all of a device's Custom commands.
func customRow(rows []profile.Kernel) *profile.Kernel {
	for i := range rows {
		if rows[i].Name == kernel.CustomSpec.Name {
			return &rows[i]
		}
	}
	return new(profile.Kernel)
}

// noteOwnKernel records the most fuel of an item of a kernel. A nil profiler ignores it.
func (p *profiler) noteOwnKernel(k *custom.Kernel, fuel uint32) {
	if p == nil {
		return
	}
	if p.tagged == nil {
		p.tagged = map[string]profile.Kernel{}
	}
	row := profile.TaggedName(k.Tag)
	p.tagged[row] = profile.Kernel{Name: profile.OwnName(k.Name), ItemFuel: max(p.tagged[row].ItemFuel, uint64(fuel))}
}

// profileJoined returns a function that credits the Custom commands since this call to the named kernel.
func (r *run) profileJoined(name string, usage *custom.Usage) (finish func()) {
	d, ok := r.gpu.device.(profilingDevice)
	if !ok || r.profiler == nil || len(r.profiler.own.Kernels) >= profile.MaxKernels/2 {
		return func() {}
	}
	before := customRow(d.Profile())
	return func() {
		row := customRow(d.Profile()).Minus(*before)
		row.Name, row.ItemFuel = profile.OwnName(name), uint64(usage.MostFuel)
		r.profiler.own.Add(profile.Run{Kernels: []profile.Kernel{row}})
	}
}

// withOwnKernels names the rows of own kernels, and divides that of Custom commands among those that have issued them.
func (p *profiler) withOwnKernels(rows []profile.Kernel) []profile.Kernel {
	for i := range rows {
		if own, ok := p.tagged[rows[i].Name]; ok {
			rows[i].Name, rows[i].ItemFuel = own.Name, own.ItemFuel
		}
	}
	rest := customRow(rows)
	for _, row := range p.own.Kernels {
		*rest = rest.Minus(row)
	}
	return slices.DeleteFunc(append(rows, p.own.Kernels...), func(k profile.Kernel) bool { return k.Calls == 0 })
}
