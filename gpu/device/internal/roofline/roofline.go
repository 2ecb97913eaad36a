// Package roofline estimates how long a sequence of launches takes on some NVIDIA GPUs.
//
// It has no formula for any kernel. A profiler interprets a sample of each launch's work-groups and counts their
// instructions and memory accesses. The machine code for the card turns those counts into the time of an SM, and a
// model of the L2 cache turns them into traffic. docs/internals/benchmarks.md explains the method.
//
// Only tests and tools use the package, because it runs gcc and the programs of package sass. An Estimator is not safe
// for concurrent use.
//
// # Terms
//
//   - A card is a GPU model, and an SM is one of its streaming multiprocessors.
//   - A work-group is a CUDA thread block. A wave is the set of work-groups that run at the same time.
//   - A pipe is an execution unit of an SM, such as float32 arithmetic or the tensor cores.
//   - A line is one PTX instruction, from which the assembler makes machine instructions.
//   - A stream is a launch's reads or writes through one pointer.
//   - A launch's shape is its arguments without the addresses.
package roofline

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"idlemesh/gpu/device/internal/ptx"
	"idlemesh/gpu/device/internal/sass"
	"idlemesh/gpu/kernel"
)

// An Estimator estimates launches of one set of kernels.
type Estimator struct {
	// Progress, if set, is called before a kernel is analysed.
	Progress func(done, total int, kernel string)

	dir        string
	compressed []byte
	profiler   [sha256.Size]byte // hash of the program
}

// NewEstimator takes the contents of kernels.ptx.gz, the path of the profiler's main.c, and a directory to work in.
func NewEstimator(compressedPTX []byte, profiler, dir string) (*Estimator, error) {
	e := &Estimator{dir: dir, compressed: compressedPTX}
	return e, e.buildProfiler(profiler)
}

// An analysis holds what all launches of one shape have in common.
type analysis struct {
	group
	streams []stream
}

// Estimate returns the estimate for the launches of one step.
func (e *Estimator) Estimate(card Card, launches []Launch) (Step, error) {
	analyses, err := e.analyse(card, launches)
	if err != nil {
		return Step{}, err
	}
	kernels := map[string]Kernel{}
	l2 := cache{size: card.L2}
	for i, l := range launches {
		a, groups := analyses[i], float64(l.Groups)
		t := l2.run(l, a.streams, min(groups, card.SMs*a.resident))
		cycles, busy := a.cycles(groups, card.SMs, t.missRate)
		ofL2 := t.l2 / (l2BytesPerCycle * card.SMs * card.Clock)
		ofMemory := t.memory / (usableBandwidth * card.Bandwidth)

		k := kernels[l.name()]
		k.Name = l.name()
		k.Launches++
		k.Busy += busy / card.Clock
		k.Waiting += (cycles - busy) / card.Clock
		k.L2 += ofL2
		k.Memory += ofMemory
		k.Seconds += (max(cycles/card.Clock, ofL2, ofMemory) + launchSeconds) / card.achieved()
		kernels[k.Name] = k
	}
	sorted := slices.SortedFunc(maps.Values(kernels), func(a, b Kernel) int {
		return cmp.Or(cmp.Compare(b.Seconds, a.Seconds), cmp.Compare(a.Name, b.Name))
	})
	return Step{Card: card.Name, Kernels: sorted, Commitments: commitmentShare * meteredSeconds(launches)}, nil
}

// analyse returns the analysis of each launch.
func (e *Estimator) analyse(card Card, launches []Launch) ([]analysis, error) {
	modules, err := ptx.Modules(e.compressed, card.Capability)
	if err != nil {
		return nil, err
	}
	shapes := make([]string, len(launches))
	byKernel := map[string]map[string]bool{}
	for i, l := range launches {
		if byKernel[l.name()] == nil {
			byKernel[l.name()] = map[string]bool{}
		}
		shapes[i] = l.shape()
		byKernel[l.name()][shapes[i]] = true
	}
	byShape := map[string]analysis{}
	for done, name := range slices.Sorted(maps.Keys(byKernel)) {
		if e.Progress != nil {
			e.Progress(done, len(byKernel), name)
		}
		if err := e.analyseKernel(card, modules[name], byKernel[name], byShape); err != nil {
			return nil, fmt.Errorf("kernel %s: %w", name, err)
		}
	}
	all := make([]analysis, len(launches))
	for i, shape := range shapes {
		all[i] = byShape[shape]
	}
	return all, nil
}

// analyseKernel assembles a PTX module for the card, profiles it for each shape, and stores the analyses in into.
func (e *Estimator) analyseKernel(card Card, module string, shapes map[string]bool, into map[string]analysis) error {
	module = sass.NumberLines(module)
	code, err := sass.Assemble(module, card.Capability)
	if err != nil {
		return err
	}
	profiles, err := e.profile(module, shapes)
	if err != nil {
		return err
	}
	p := newProgram(code)
	for shape := range shapes {
		into[shape] = analysis{p.group(card.sm(), profiles[shape]), profiles[shape].Streams}
	}
	return nil
}

// commitmentShare is the time that a run spends hashing its state for later checks, for each second of metered work. A
// run hashes at most one byte for 32 ns of work. Hashing the byte takes a core 0.74 ns, and reading it from the device
// an assumed 0.1 ns.
const commitmentShare = (0.74 + 0.1) / 32

// meteredSeconds returns the work that the commands of some launches are billed as, on the default reference GPU.
func meteredSeconds(launches []Launch) (seconds float64) {
	reference := kernel.Reference{FLOPS: 20e12, Bandwidth: 500e9, Kernels: 7}
	var checker kernel.Checker
	var previous []kernel.Command
	for _, l := range launches {
		cmds := l.commands()
		for _, c := range cmds {
			if !slices.Contains(previous, c) { // A command can have several launches.
				seconds += float64(reference.For(&c).Picoseconds(checker.Cost(&c))) / 1e12
			}
		}
		previous = cmds
	}
	return seconds
}
