package array_test

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"idlemesh/gpu/array"
	"idlemesh/gpu/array/internal/unreturned"
	"idlemesh/gpu/array/testdata/loops"
)

var (
	firstLoop = flag.Uint64("first-loop", 0, "the seed of the first generated loop")
	loopCount = flag.Uint64("loops", 100, "the number of generated loops")
)

func TestScanEqualsItsLoop(t *testing.T) {
	seeds := []uint64{7001147, 8000516, 8000709, 8000903, 8001404} // These are rare cases.
	for i := range *loopCount {
		seeds = append(seeds, *firstLoop+i)
	}
	for _, seed := range seeds {
		if difference := loops.Difference(seed); difference != "" {
			t.Errorf("seed %d: %s", seed, difference)
		}
	}
}

func lookUpAndCount(i int32, table []float32, sums array.Sums) { sums.Add(0, int64(table[i])) }

func collectAll(x int32, found array.List[int32]) { found.Append(x) }

// scanOne runs a loop with one array as its state. It also returns how often the step was called.
func scanOne(steps int, start *array.Array, step func(t, x *array.Array) *array.Array, named ...array.Accumulator) (
	final, kept *array.Array, calls int,
) {
	finals, all := array.Scan(steps, []*array.Array{start},
		func(t *array.Array, state []*array.Array) (next, kept []*array.Array) {
			calls++
			next = []*array.Array{step(t, state[0])}
			return next, next
		}, named...)
	return finals[0], all[0], calls
}

func TestScanRecordsWhatItCan(t *testing.T) {
	sums, source := array.NewSums(1), array.Linspace(0, 1, 500).Sin()
	for name, test := range map[string]struct {
		start *array.Array
		step  func(t, x *array.Array) *array.Array
	}{
		"an untyped start":    {array.Zeros(3), func(t, x *array.Array) *array.Array { return x.Add(source.At(t)) }},
		"a start that widens": {array.Zeros(3), func(_, x *array.Array) *array.Array { return x.Add(vector(0.1)) }},
		"pointer jumping":     {vector[int32](0, 0, 1), func(_, x *array.Array) *array.Array { return x.At(x) }},
		"a counter":           {vector(0), func(_, x *array.Array) *array.Array { return x.Add(1) }},
		"a power of t":        {vector(0.0), func(t, x *array.Array) *array.Array { return x.Add(vector(0.5).Pow(t)) }},
		"accumulators": {vector[float32](1), func(_, x *array.Array) *array.Array {
			array.Map(lookUpAndCount, 0, x, sums)
			array.Map(lookUpAndCount, 0, x, array.NewSums(1))
			return x
		}},
	} {
		final, _, calls := scanOne(500, test.start, test.step, sums)
		if err := final.Err(); err != nil || calls > 4 {
			t.Errorf("%s: the step was called %d times, and the error is %v", name, calls, err)
		}
	}
}

func TestScanRecordsNothingThatOnlyARecordingDoes(t *testing.T) {
	edge := array.Full(20.0000001, 1)
	for name, step := range map[string]func(t, x *array.Array) *array.Array{
		"a selection's size": func(_, x *array.Array) *array.Array { return x.Add(x.At(x.Greater(5)).Size()) },
		"a number of bins":   func(_, x *array.Array) *array.Array { return x.Add(x.Bincount(0).Dim(0) % 3) },
		"a comparison":       func(_, x *array.Array) *array.Array { return x.Add(x.Less(edge)) },
		"a search":           func(_, x *array.Array) *array.Array { return x.Add(edge.SearchSorted(x, "right").Not()) },
	} {
		want := vector[int32](0, 6)
		have, _, _ := scanOne(30, want, step)
		for range 30 {
			want = step(nil, want)
		}
		if have.String() != want.String() {
			t.Errorf("%s: Scan gives %v, and the loop %v", name, have, want)
		}
	}
}

func TestStepNumberComputesLikeAGoNumber(t *testing.T) {
	last := func(start *array.Array, step func(t, x *array.Array) *array.Array) *array.Array {
		final, _, _ := scanOne(3001, start, step)
		return final
	}
	timed := func(t, x *array.Array) *array.Array { return x.Mul(0).Add(t.Mul(0.0001)) }
	checkExamples(t, []example{
		{last(vector(0), func(t, _ *array.Array) *array.Array { return t.Mul(1_000_000) }), "int64 3000000000"},
		{last(vector(0), func(t, _ *array.Array) *array.Array { return t.Mul(0x9e3779b9) }), "int64 7963307307000"},
		{last(vector[int32](0), func(t, x *array.Array) *array.Array { return x.Add(t.Mod(2)) }), "int32 [1500]"},
		{last(vector[float32](0), timed), "float32 [0.3]"},
		{last(vector(0.0), timed), "float64 [0.3]"},
	})
}

func TestScanWithoutStepsChangesNothing(t *testing.T) {
	named, unnamed := array.NewSums(1), array.NewSums(1)
	final, kept, _ := scanOne(0, vector[float32](1, 2), func(_, x *array.Array) *array.Array {
		array.Map(lookUpAndCount, 0, x, named)
		array.Map(lookUpAndCount, 0, x, unnamed)
		return x.Add(1)
	}, named)
	have := fmt.Sprint(final, kept.Shape(), named.Array(), unnamed.Array())
	if want := "[1 2] [0 2] [0] [0]"; have != want {
		t.Errorf("the results are %s, want %s", have, want)
	}
}

func TestFailureReachesAllThatItWouldHaveChanged(t *testing.T) {
	missing, _ := array.Load("absent")
	sums, found := array.NewSums(1), array.NewList[int32]()
	final, kept, calls := scanOne(1000, missing, func(_, x *array.Array) *array.Array {
		array.Map(lookUpAndCount, 0, x, sums)
		return x
	})
	array.Map(collectAll, missing, found)
	for i, a := range []*array.Array{final, kept, sums.Array(), found.Array()} {
		if err := a.Err(); !strings.Contains(fmt.Sprint(err), "absent") {
			t.Errorf("array %d has the error %v", i, err)
		}
	}
	if calls != 1 {
		t.Errorf("the step was called %d times", calls)
	}
}

func TestOnlyADroppedFailureIsUnreturned(t *testing.T) {
	unreturned.Take()
	table := []float32{1}
	checked, tallied := array.Map(lookUp, 1, table), array.NewSums(1)
	array.Map(lookUpAndCount, 2, table, tallied)
	array.Map(lookUp, array.Iota(4), table)
	_, _ = checked.Add(1).Item()
	_ = tallied.Array().String()
	if errs := unreturned.Take(); len(errs) != 1 || !strings.Contains(errs[0].Error(), "lookUp: item 1") {
		t.Errorf("the unreturned failures are %v", errs)
	}
}
