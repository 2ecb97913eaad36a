package device

import (
	"slices"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/internal/conformance"
	"idlemesh/gpu/device/internal/simt"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// A tunable Backend has fast kernels, among which a simt.Tuner chooses.
type tunable interface {
	// WithTuner calls f while nothing is launched. The backend must have a buffer if f prepares or runs a kernel.
	WithTuner(f func(*simt.Tuner))
}

// withTuner calls f if the backend has fast kernels.
func withTuner(b Backend, f func(*simt.Tuner)) {
	if b, ok := b.(tunable); ok {
		b.WithTuner(f)
	}
}

// TurnOff keeps the device from running the named fast kernel. Unknown names have no effect.
func (d *Device) TurnOff(name string) { withTuner(d.b, func(t *simt.Tuner) { t.TurnOff(name) }) }

// A Verdict is the result of one kernel's conformance cases.
type Verdict struct {
	Kernel        string
	Fast          bool // the kernel is a fast path, and not one of the kernel table
	Cases, Failed int
	Case, Why     string // the first case that failed, and how
	Unavailable   string // why the device lacks a fast path, whose cases did not run
}

// A caseGroup holds the conformance cases of one kernel.
type caseGroup struct {
	kernel string
	fast   bool
	cases  []conformance.Case
}

// commandLists names the group of the cases that have several commands.
const commandLists = "command lists"

// shortStride is the distance between the cases of a group that the short suite runs.
const shortStride = 8

// Conform runs the conformance suite: first each plain kernel, and then each fast path alone, whether or not the tuner
// would choose it. It calls progress before each case, and report after each kernel. The kernels have a fixed order,
// and from is the index of the first to run, so that another process can continue after a crash. With short, only a
// sample of each kernel's cases runs.
//
// Conform overrides the tuner's choices, so the device must do no other work afterwards.
func (d *Device) Conform(from int, short bool, progress func(Step), report func(Verdict)) error {
	held, err := d.b.Alloc(1) // The buffer keeps the driver's context alive.
	if err != nil {
		return err
	}
	defer d.b.Free(held)
	reference := cpu.New(0)
	defer reference.Close()
	groups := d.caseGroups(short)
	for i := from; i < len(groups); i++ {
		g := groups[i]
		step := Step{Done: i, Total: len(groups), Name: g.kernel, Fast: g.fast}
		progress(step)
		v := Verdict{Kernel: g.kernel, Fast: g.fast}
		if err := d.selectKernels(g); err != nil {
			v.Unavailable, g.cases = err.Error(), nil
		}
		for _, c := range g.cases {
			step.Case = c.Name
			progress(step)
			v.add(c.Name, c.Run(d.b, reference))
		}
		report(v)
	}
	return nil
}

func (v *Verdict) add(name string, err error) {
	v.Cases++
	if err == nil {
		return
	}
	if v.Failed == 0 {
		v.Case, v.Why = name, err.Error()
	}
	v.Failed++
}

// selectKernels enables the group's fast path and no other.
func (d *Device) selectKernels(g caseGroup) (err error) {
	name := ""
	if g.fast {
		name = g.kernel
	}
	withTuner(d.b, func(t *simt.Tuner) { err = t.UseOnly(name) })
	return err
}

// caseGroups returns the conformance cases for this device, grouped by kernel. Each fast kernel of a tunable backend
// gets a group of its own. If short is set, a group keeps only one case in every shortStride.
func (d *Device) caseGroups(short bool) []caseGroup {
	cases := conformance.Reference()
	if d.Info().Backend != "cpu" { // The other cases compare with the CPU.
		cases = append(cases, conformance.Exact()...)
	}
	cases = slices.DeleteFunc(cases, func(c conformance.Case) bool { return !selftest.Has(d.b, c.Commands[0].Op) })
	groups := plainGroups(cases)
	if _, ok := d.b.(tunable); ok {
		for _, name := range simt.FastNames() {
			own := slices.DeleteFunc(slices.Clone(cases), func(c conformance.Case) bool {
				return !simt.CanUse(name, c.Commands)
			})
			groups = append(groups, caseGroup{name, true, append(simt.TrialCases(name, !short), own...)})
		}
	}
	for i := 0; short && i < len(groups); i++ {
		var sample []conformance.Case
		for chunk := range slices.Chunk(groups[i].cases, shortStride) {
			sample = append(sample, chunk[0])
		}
		groups[i].cases = sample
	}
	return groups
}

// plainGroups sorts cases by kernel. Command lists come last, because a wrong kernel would fail them too.
func plainGroups(cases []conformance.Case) (groups []caseGroup) {
	byName := map[string][]conformance.Case{}
	for _, c := range cases {
		name := commandLists
		if len(c.Commands) == 1 {
			name = kernel.Find(c.Commands[0].Op).Name
		}
		byName[name] = append(byName[name], c)
	}
	for _, s := range kernel.Specs {
		groups = append(groups, caseGroup{kernel: s.Name, cases: byName[s.Name]})
	}
	for _, s := range kernel.ArraySpecs {
		if cases := byName[s.Name]; cases != nil {
			groups = append(groups, caseGroup{kernel: s.Name, cases: cases})
		}
	}
	if lists := byName[commandLists]; lists != nil {
		groups = append(groups, caseGroup{kernel: commandLists, cases: lists})
	}
	return groups
}
