// Package loops draws loops, and compares array.Scan with a for statement. It runs natively and in the sandbox.
package loops

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"idlemesh/gpu/array"
	"idlemesh/gpu/array/internal/unreturned"
)

//idlemesh:kernel
func blend(x *float32, i int32, all []float32) { *x = *x/2 + all[(int(i)+1)%len(all)]/4 }

//idlemesh:kernel
func halve(x float64) float64 { return x/2 + 0.1 }

//idlemesh:kernel
func narrow(x int8) int8 { return x / 2 }

//idlemesh:kernel
func deposit(i int32, x float32, density array.FloatSums[float32]) { density.Add(int(i)/2, x) }

//idlemesh:kernel
func tally(i, t int32, hits array.Sums, least array.Minima) {
	hits.Add(int(i+t)%hits.Len(), int64(t))
	least.Lower(int(i), int64(t%7-i))
}

//idlemesh:kernel
func collect(i, t int32, found array.List[int32]) {
	if (i+t)%3 == 0 {
		found.Append(i * t)
	}
}

//idlemesh:kernel
func check(i, t, from, n int32) {
	if t >= from && i == t%n {
		panic("the check has failed")
	}
}

// A world is what the steps of one loop share.
type world struct {
	seed    uint64
	n       int
	source  *array.Array
	density array.FloatSums[float32]
	hits    array.Sums
	least   array.Minima
	found   array.List[int32]
	noise   *array.Random
	scan    scanFunc
	// checks gets the result of every checking kernel, if it is not nil.
	checks *[]*array.Array
}

type scanFunc func(int, []*array.Array, array.StepFunc, ...array.Accumulator) (final, kept []*array.Array)

func newWorld(seed uint64, n int, scan scanFunc) *world {
	return &world{
		seed: seed, n: n, scan: scan, source: array.Linspace(0, 1, 150).AsType(array.Float32),
		density: array.NewFloatSums[float32](n), hits: array.NewSums(n), least: array.NewMinima(n),
		found: array.NewList[int32](), noise: array.NewRandom(1),
	}
}

var types = []array.DType{
	array.Bool, array.Int8, array.Uint8, array.Int16, array.Uint16, array.Int32, array.Uint32, array.Int64,
	array.Uint64, array.Float32, array.Float64, array.Complex64, array.Complex128,
}

// step applies random operations to the state. They are the same in every call, and their results have n elements.
func (w *world) step(t *array.Array, state []*array.Array) (next, kept []*array.Array) {
	random, all, n := rand.New(rand.NewPCG(w.seed, 0)), slices.Clone(state), w.n
	pick := func() *array.Array { return all[random.IntN(len(all))] }
	floats := func() *array.Array { return pick().Real().AsType(array.Float32).Tanh() }
	whole := func() *array.Array { return pick().Real().AsType(array.Int64) }
	recordable := []func() *array.Array{
		func() *array.Array { return pick().Add(pick()) },
		func() *array.Array { return pick().Add(t.Mod(3)) },
		func() *array.Array { return floats().Sub(w.source.At(t)) },
		func() *array.Array { return pick().At("::-1") },
		func() *array.Array { return pick().Roll(0, 1).AsType(array.Complex64) },
		func() *array.Array { return pick().Real().AsType(types[random.IntN(len(types))]) },
		func() *array.Array { return floats().With(floats().At(0), -1) },
		func() *array.Array { return array.Eye(n).Mul(0.5).MatMul(floats()) },
		func() *array.Array { return floats().Mean().BroadcastTo(n) },
		func() *array.Array { return pick().At(whole().Mod(n)) },
		func() *array.Array { return array.Ones(n) },
		func() *array.Array { return array.Arange(n).Flip(0) },
		func() *array.Array { return array.Map(blend, floats(), array.Iota(n), floats()) },
		func() *array.Array { return array.Map(halve, floats()) },
		func() *array.Array {
			density := array.NewFloatSums[float32](n)
			array.Map(deposit, array.Iota(n), floats(), density)
			return density.Array()
		},
		func() *array.Array {
			hits, least := array.NewSums(n), array.NewMinima(n)
			array.Map(tally, array.Iota(n), 1, hits, least)
			array.Map(tally, array.Iota(n), t, hits, least)
			return hits.Array().Add(least.Array())
		},
		func() *array.Array {
			array.Map(deposit, array.Iota(n), floats(), w.density)
			return w.density.Array()
		},
		func() *array.Array {
			array.Map(tally, array.Iota(n), t, w.hits, w.least)
			return pick()
		},
		func() *array.Array {
			result := array.Map(check, array.Iota(n), t, random.IntN(400), n)
			if w.checks != nil {
				*w.checks = append(*w.checks, result)
			}
			return pick()
		},
	}
	others := []func() *array.Array{
		func() *array.Array {
			return pick().At(whole().Mod(n).Sub(whole().Mod(2)).AsType(array.Float32).AsType(array.Int32))
		},
		func() *array.Array { return array.Map(narrow, whole()) },
		func() *array.Array { return floats().Pow(whole().Mod(5)) },
		func() *array.Array { return floats().Add(w.noise.Normal(n)) },
		func() *array.Array { return floats().Add(array.Ones(n+2)).Slice(0, 0, n) },
		func() *array.Array { return floats().Add(w.source.At(t.Mul(3))) },
		func() *array.Array {
			x := floats()
			return x.Sub(x.At(x.Greater(0)).Sum())
		},
		func() *array.Array {
			x := floats()
			if sum, _ := x.Sum().Item(); sum > 0 {
				return x.Sub(1)
			}
			return x.Add(0.25)
		},
		func() *array.Array {
			array.Map(collect, array.Iota(n), t, w.found)
			return pick()
		},
		func() *array.Array {
			found := array.NewList[int32]()
			array.Map(collect, array.Iota(n), t, found)
			return floats().Add(found.Array().Sum().AsType(array.Float32))
		},
		func() *array.Array {
			w.hits.Add(0, 1)
			return pick()
		},
		func() *array.Array {
			offset := floats()
			final, _ := w.scan([]int{1, 3, 20}[random.IntN(3)], []*array.Array{floats()},
				func(inner *array.Array, state []*array.Array) (next, _ []*array.Array) {
					return []*array.Array{state[0].Mul(0.5).Add(offset).Add(inner.Add(t).Mod(2))}, nil
				})
			return final[0]
		},
	}
	for range random.IntN(7) {
		operations := recordable
		if random.IntN(8) == 0 {
			operations = others
		}
		all = append(all, operations[random.IntN(len(operations))]())
	}
	for range state {
		next = append(next, pick())
	}
	return next, []*array.Array{pick().At(0), pick().Equal(1), t, pick()}[:random.IntN(5)]
}

// plainScan is the reference. Like Scan, it gives all results the first error that a step returns.
func plainScan(steps int, state []*array.Array, step array.StepFunc, _ ...array.Accumulator) (_, kept []*array.Array) {
	var rows [][]*array.Array
	var failed []*array.Array
	for i := range steps {
		var results []*array.Array
		state, results = step(array.Full(i).AsType(array.Int32), state)
		rows = append(rows, results)
		for _, a := range slices.Concat(state, results) {
			if a.Size() == 0 && failed == nil {
				failed = append(failed, a)
			}
		}
	}
	if failed != nil {
		return slices.Repeat(failed, len(state)), slices.Repeat(failed, len(rows[0]))
	}
	for i := range rows[0] {
		var column []*array.Array
		for _, row := range rows {
			column = append(column, row[i])
		}
		kept = append(kept, array.Stack(0, column...))
	}
	return state, kept
}

// An outcome describes each array that a loop has left, or its error.
type outcome struct {
	arrays []string
	errors []string // of the arrays, and then those that no call has returned
}

func (w *world) run(steps int) (o outcome) {
	random := rand.New(rand.NewPCG(w.seed, 2))
	var start []*array.Array
	for i := range 1 + random.IntN(3) {
		choices := []*array.Array{array.Linspace(float64(i), 3, w.n), array.Arange(w.n), array.Zeros(w.n)}
		a := choices[random.IntN(len(choices))]
		if random.IntN(4) > 0 {
			a = a.AsType(types[random.IntN(len(types))])
		}
		start = append(start, a)
	}
	named := []array.Accumulator{w.density, w.hits, w.least}[:min(random.IntN(8), 3)]
	final, kept := w.scan(steps, start, w.step, named...)
	shared := []*array.Array{w.hits.Array(), w.least.Array(), w.found.Array(), w.noise.Uniform(1), w.density.Array()}
	for _, a := range slices.Concat(final, kept, shared) {
		if err := a.Err(); err != nil {
			o.arrays, o.errors = append(o.arrays, err.Error()), append(o.errors, err.Error())
			continue
		}
		o.arrays = append(o.arrays, fmt.Sprint(a.DType(), a.Shape(), a.Reshape(-1).Slice(0, -1000, array.End)))
	}
	return o
}

func takeUnreturned() (all []string) {
	for _, err := range unreturned.Take() {
		all = append(all, err.Error())
	}
	return all
}

// Difference returns how Scan differs from the plain loop of a seed, or "".
func Difference(seed uint64) (difference string) {
	defer func() {
		if cause := recover(); cause != nil {
			difference = fmt.Sprint("panic: ", cause)
		}
	}()
	random := rand.New(rand.NewPCG(seed, 1))
	n, steps := 1+random.IntN(9), 1+random.IntN(140)
	array.Map(halve, 0).Err() // This runs what an earlier panic has left.
	takeUnreturned()
	defer takeUnreturned()

	have := newWorld(seed, n, array.Scan).run(steps)
	have.errors = append(have.errors, takeUnreturned()...)
	reference := newWorld(seed, n, plainScan)
	reference.checks = new([]*array.Array)
	want := reference.run(steps)

	// A kernel's fault also fails the Maps that are pending then. The first must show, and no value may be wrong.
	var faults []string
	for _, a := range *reference.checks {
		if err := a.Err(); err != nil {
			faults = append(faults, err.Error())
		}
	}
	if len(faults) > 0 && !slices.Contains(have.errors, faults[0]) {
		return fmt.Sprintf("the errors are %q, want %q", have.errors, faults[0])
	}
	if len(have.arrays) != len(want.arrays) {
		return fmt.Sprintf("there are %d arrays, want %d", len(have.arrays), len(want.arrays))
	}
	for i, a := range have.arrays {
		isExcused := slices.Contains(faults, a) || slices.Contains(faults, want.arrays[i])
		isStopped := slices.Contains(want.errors, a) && a == want.arrays[0] // A loop that ends early fails what it changes.
		if a != want.arrays[i] && !isExcused && !isStopped {
			return fmt.Sprintf("array %d is %.200s, want %.200s", i, a, want.arrays[i])
		}
	}
	return ""
}
