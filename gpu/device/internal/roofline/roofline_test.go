package roofline

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"testing"

	"idlemesh/gpu/device/internal/sass"
	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// logOf returns the log of one unit with one command.
func logOf(t *testing.T, c kernel.Command) (log []byte) {
	launches, err := Plan(selftest.NewCase("", selftest.Ordinary, c).Commands())
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range append(launches, Launch{}) {
		log, _ = binary.Append(log, binary.LittleEndian, l.record)
		log, _ = binary.Append(log, binary.LittleEndian, l.members)
	}
	return log
}

func TestTypicalStepIgnoresOtherWork(t *testing.T) {
	other := logOf(t, kernel.Command{Op: kernel.SGD, M: 1, N: 1})
	step := logOf(t, selftest.Scaled(kernel.GemmRotated, kernel.F32, 0, 1, 1, 1))
	launches, err := TypicalStep(bytes.NewReader(slices.Concat(bytes.Repeat(other, 9), step, step, other)))
	if err != nil || len(launches) != 7 {
		t.Fatalf("got %+v, %v; want the seven launches of the matmul", launches, err)
	}
	if all := meteredSeconds(launches); all == 0 || all != meteredSeconds(launches[:1]) {
		t.Errorf("the launches of one command are metered as %g s", all)
	}
}

func TestTypicalStepRefusesAnIncompleteLog(t *testing.T) {
	unit := logOf(t, kernel.Command{Op: kernel.Add, M: 1, N: 1})
	for name, log := range map[string][]byte{"one step": unit, "a cut record": bytes.Repeat(unit, 3)[:3*len(unit)-1]} {
		if _, err := TypicalStep(bytes.NewReader(log)); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestOnlyWorkBetweenALoadAndItsUseHidesTheLatency(t *testing.T) {
	const trips, latency, ofWork = 10, 600, 400
	load := sass.Instruction{Opcode: "LDG", Sets: 2, Target: -1}
	use := sass.Instruction{Opcode: "STS", Sets: sass.NoScoreboard, WaitsFor: 1 << 2, Target: -1}
	work := sass.Instruction{Opcode: "FFMA", Sets: sass.NoScoreboard, Stall: ofWork, Target: -1}
	again := sass.Instruction{Opcode: "BRA", Sets: sass.NoScoreboard}
	for name, tc := range map[string]struct {
		loop []sass.Instruction
		want float64
	}{
		"no prefetch":            {[]sass.Instruction{load, use, work, again}, latency + ofWork},
		"a late prefetch":        {[]sass.Instruction{use, work, load, again}, latency + ofWork},
		"an early prefetch":      {[]sass.Instruction{use, load, work, again}, latency},
		"enough work":            {[]sass.Instruction{use, load, work, work, again}, 2 * ofWork},
		"loads in flight":        {[]sass.Instruction{load, load, use, use, again}, latency},
		"one load after another": {[]sass.Instruction{load, use, load, use, again}, 2 * latency},
	} {
		var counts, times []float64
		for _, in := range tc.loop {
			counts = append(counts, trips)
			times = append(times, trips*float64(in.Stall))
		}
		if got := addWaits(tc.loop, counts, times, func(sass.Instruction) float64 { return latency }); got != trips*tc.want {
			t.Errorf("%s: a trip takes %g cycles, want %g", name, got/trips, tc.want)
		}
	}
}

func TestResidentWorkGroupsHideEachOthersWaits(t *testing.T) {
	for resident, want := range map[float64]float64{1: 2000, 2: 1250, 6: 1000} {
		g := group{busy: 100, warm: 200, cold: 200, imbalance: 1, resident: resident}
		if got, busy := g.cycles(19, 2, 0); math.Abs(got-want) > 1 || busy != 1000 {
			t.Errorf("with %g resident, an SM is busy for %g of %g cycles, want 1000 of %g", resident, busy, got, want)
		}
	}
}

func TestScratchMemoryIsFreeOnlyWhileItFitsTheCache(t *testing.T) {
	const groups, size = 1000, 32 << 20
	l := Launch{Groups: groups}
	written := stream{Pointer: 4, IsWritten: true, End: size, Unique: size * 1.0 / groups, Moved: size * 1.0 / groups}
	readTwice := written
	readTwice.IsWritten = false
	readTwice.Moved *= 2
	for name, tc := range map[string]struct{ cache, wave, want float64 }{
		"a large cache":           {72 << 20, groups, 0},
		"a small cache":           {6 << 20, groups, 2 * size},
		"a cache that has a wave": {6 << 20, 10, size},
	} {
		c := cache{size: tc.cache}
		c.run(l, []stream{written}, tc.wave)
		if got := c.run(l, []stream{readTwice}, tc.wave); math.Abs(got.memory-tc.want) > 1 || math.Abs(got.l2-2*size) > 1 {
			t.Errorf("%s: got %+v, want %g bytes from memory", name, got, tc.want)
		}
	}
}
