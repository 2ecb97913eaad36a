package tensor

import (
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

func TestValuesThatLiveTogetherDoNotOverlap(t *testing.T) {
	for seed := range uint64(20) {
		r, tape := rand.New(rand.NewPCG(seed, 0)), NewTape(TapeConfig{})
		var all []Tensor
		for range 200 {
			// Some values fill a region.
			x := tape.Zero(Tensor{Rows: 1 << r.IntN(15), Cols: 1 + r.IntN(20_000)})
			all = append(all, x)
			if r.IntN(2) == 0 {
				all[len(all)-1] = tape.Sigmoid(all[max(0, len(all)-1-r.IntN(30))])
			}
		}
		p := newPlan(tape)
		p.placeInOrder(nil)
		checkPlan(t, tape, p)
		regions := make([]region, len(p.used))
		for i := range regions {
			regions[i].words = 2 * regionWords
		}
		if !p.placeLargestFirst(regions) {
			t.Fatalf("seed %d: the values do not fit twice their memory", seed)
		}
		checkPlan(t, tape, p)
	}
}

func checkPlan(t *testing.T, tape *Tape, p *plan) {
	t.Helper()
	lifetimes := tape.lifetimes()
	for i, s := range p.slotOf {
		a := s.block
		if a.end-a.start < tape.values[i].words || a.end > p.used[a.region] {
			t.Fatalf("value %d of %d words has the block %v", i, tape.values[i].words, a)
		}
		for j, other := range p.slotOf[:i] {
			b := other.block
			inPlace := tape.values[i].inPlace && a == b && lifetimes[j].end == lifetimes[i].first+1
			overlap := a.region == b.region && a.start < b.end && b.start < a.end
			if overlap && lifetimes[i].overlaps(lifetimes[j]) && !inPlace {
				t.Fatalf("values %d and %d have the blocks %v and %v", i, j, a, b)
			}
		}
	}
}

func TestAChainOfOperationsNeedsOneValueAndIsCleared(t *testing.T) {
	alloc := Allocator{Device: newDevice(t)}
	tape, arena := NewTape(TapeConfig{}), Arena{Device: alloc.Device}
	x := tape.Zero(Tensor{Rows: 64, Cols: 64})
	for range 10 {
		x = tape.Sigmoid(x)
	}
	isZero := func(cmds []kernel.Command, err error) bool {
		if err == nil {
			_, err = alloc.Device.Submit(cmds)
		}
		all, unread := Read[float32](alloc.Device, New(arena.regions[0].buffer, 1, int(arena.regions[0].words)))
		if err != nil || unread != nil {
			t.Fatal(err, unread)
		}
		return !slices.ContainsFunc(all, func(v float32) bool { return v != 0 })
	}
	if isZero(arena.Place(tape)) || arena.Bytes() > 4*64*64*17/16 {
		t.Errorf("the arena has %d bytes, or is still zero", arena.Bytes())
	}
	var ops Recorder
	arena.Clear(&ops)
	if !isZero(ops.Take(), nil) {
		t.Error("the arena is not zero after Clear")
	}
}
