package simt

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"idlemesh/gpu/device/internal/conformance"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// A Tuner decides which fast kernels a device runs. It enables one only if it is not clearly slower than the kernel
// that would run otherwise, and agrees with it in the trial and in every conformance case. Each is tried when a command
// first needs it, because compiling them all takes long, unless an earlier process has decided.
type Tuner struct {
	// Plan is the plan that the device launches. The Tuner sets its fields Fast and Eager.
	Plan *Plan
	// Device runs the trials. Its Launch must not call the Tuner.
	Device selftest.Device
	// Prepare makes a fast path usable, or returns why the device lacks it.
	Prepare func(name string) error

	// Earlier holds the decisions of an earlier process for the same device, driver and kernels.
	Earlier []kernel.Choice

	// OnTrial is called with the name of a fast path before a trial runs it, and with "" before anything else runs. It
	// may be nil.
	OnTrial func(name string)
	// OnWrong is called when a fast path has given wrong results in its trial. It may be nil.
	OnWrong func(kernel.Choice)

	choices map[string]kernel.Choice
	off     []string           // see TurnOff
	cases   []conformance.Case // nil until a fast path is vetted
}

// Tune tries the fast kernels that cmds could use and that have not been tried yet.
func (t *Tuner) Tune(cmds []kernel.Command) {
	var last string // The commands for the sequences of a batch have the same candidate.
	for i := range cmds {
		names := candidates(&cmds[i], t.Plan.Eager)
		for j := len(names) - 1; j >= 0; j-- {
			if names[j] != "" && names[j] != last {
				last = t.Choose(names[j]).Name
			}
		}
	}
	if len(cmds) >= MinGraph {
		t.Choose(Graphs)
	}
}

// FastNames lists every fast path.
func FastNames() (names []string) {
	for _, t := range trials() {
		names = append(names, t.name)
	}
	return names
}

// Choose returns the decision about a fast path from FastNames, and makes it on the first call.
func (t *Tuner) Choose(name string) kernel.Choice {
	choice, ok := t.choices[name]
	if ok {
		return choice
	}
	i := slices.IndexFunc(t.Earlier, func(c kernel.Choice) bool { return c.Name == name })
	switch {
	case slices.Contains(t.off, name):
		choice = kernel.Choice{Name: name, Reason: "it is turned off"}
	case i < 0 || t.Earlier[i].Used && t.Prepare(name) != nil:
		choice = t.judge(name)
	default:
		choice = t.Earlier[i]
	}
	t.Set(choice)
	return choice
}

// MinSpeedup is the speedup above which a fast path is used. It is below 1 because a mistake costs little if the
// two are close, whereas noise that turns off a fast kernel can make prefill eight times slower.
const MinSpeedup = 0.8

func (t *Tuner) judge(name string) kernel.Choice {
	speedup, err := t.try(trialOf(name))
	if err == nil && speedup <= MinSpeedup {
		err = errors.New("it is slower")
	}
	if err == nil {
		if err = t.vet(name); err != nil {
			speedup = 0
		}
	}
	choice := kernel.Choice{Name: name, Used: err == nil, Speedup: speedup, Wrong: errors.Is(err, conformance.ErrWrong)}
	if err != nil {
		choice.Reason = err.Error()
	}
	if choice.Wrong && t.OnWrong != nil {
		t.OnWrong(choice)
	}
	return choice
}

// Set records a decision without a trial.
func (t *Tuner) Set(c kernel.Choice) {
	if t.choices == nil {
		t.choices = map[string]kernel.Choice{}
	}
	t.choices[c.Name] = c
	t.enable(c.Name, c.Used)
}

// RetryRejected discards the rejections in Earlier, which may be due to other work on the device at the time. A
// kernel that was wrong stays off, because an error that is due to a race need not show again.
func (t *Tuner) RetryRejected() {
	t.Earlier = slices.DeleteFunc(t.Earlier, func(c kernel.Choice) bool {
		retry := !c.Used && !c.Wrong
		if retry {
			t.forget(c.Name)
		}
		return retry
	})
}

// forget disables a fast path until it has been prepared and tried again.
func (t *Tuner) forget(name string) {
	delete(t.choices, name)
	delete(t.Plan.Fast, name)
}

func (t *Tuner) enable(name string, on bool) {
	if t.Plan.Fast == nil {
		t.Plan.Fast = map[string]bool{}
	}
	t.Plan.Fast[name] = on
}

// beginTrial enables or disables a fast path for the launches of a trial. The caller must call endTrial after them.
func (t *Tuner) beginTrial(name string, on bool) {
	t.enable(name, on)
	if on && t.OnTrial != nil {
		t.OnTrial(name)
	}
}

func (t *Tuner) endTrial() {
	if t.OnTrial != nil {
		t.OnTrial("")
	}
}

// slowCheck is a time for the small commands of a trial that no GPU needs. The large command would take too long then.
const slowCheck = time.Millisecond

// try returns how many times as fast the device is with a fast path as without it.
func (t *Tuner) try(tr trial) (speedup float64, err error) {
	if err := t.Prepare(tr.name); err != nil {
		return 0, err
	}
	defer func(was bool) { t.Plan.Eager = was }(t.Plan.Eager)
	t.Plan.Eager = true
	times, err := t.compare(tr, tr.check)
	if err == nil && tr.timed.Op != 0 && max(times[0], times[1]) < slowCheck {
		times, err = t.compare(tr, []kernel.Command{tr.timed})
	}
	if err != nil {
		return 0, err
	}
	return float64(times[0]) / float64(times[1]), nil
}

// compare runs cmds without and with the fast path. It returns the two times if the results agree.
func (t *Tuner) compare(tr trial, cmds []kernel.Command) (times [2]time.Duration, err error) {
	c := selftest.NewCase(tr.name, selftest.Ordinary, cmds...)
	var results [2][]byte
	for i := range 2 {
		t.beginTrial(tr.name, i == 1)
		results[i], times[i], err = c.Time(t.Device)
		t.endTrial()
		if err != nil {
			return times, err
		}
	}
	if err := selftest.Compare(results[1], results[0], 0); err != nil {
		return times, fmt.Errorf("%w: %w", conformance.ErrWrong, err)
	}
	return times, nil
}
