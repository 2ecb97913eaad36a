package array_test

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"idlemesh/gpu/array"
	"idlemesh/gpu/array/testdata/maps"
)

func TestMapPassesEveryKindOfArgumentAndResult(t *testing.T) {
	if have, want := maps.Report(), string(must(os.ReadFile("testdata/maps/want.txt"))); have != want {
		t.Errorf("the report is\n%s\nwant\n%s", have, want)
	}
}

func lookUp(i uint8, table []float32) float32 { return table[i] }

func norm(v [3]float32) float32 { return v[0] }

func takesPointer(*[]int) int { return 0 }

func returnsSlice(int) []int { return nil }

func pair(x *int) int { return *x }

func countAndFail(i int, sums array.Sums) { sums.Add(i, 1) }

func TestMapErrors(t *testing.T) {
	table := []float32{1, 2, 3}
	for want, have := range map[string]*array.Array{
		`map_test.go:\d+: Map: kernel .*lookUp: item 3: map_test.go:\d+: .*index out of range`: array.Map(
			lookUp, array.Iota(9), table),
		"takes 2 arguments, not 1":                array.Map(lookUp, 1),
		"argument 1 .* 256 does not fit in uint8": array.Map(lookUp, 256, table),
		"-1 does not fit in uint8":                array.Map(lookUp, -1, table),
		"range from -1 to 2":                      array.Map(lookUp, vector(2, -1), table),
		"holds its 257 positions":                 array.Map(lookUp, array.Iota(257), table),
		"takes uint8, .* not float64":             array.Map(lookUp, 0.5, table),
		"would change an array of float64":        array.Map(lookUp, vector(0.0), table),
		`takes \[\]float32 or an array, not`:      array.Map(lookUp, 0, []float64{1}),
		"not nil":                                 array.Map(lookUp, nil, table),
		`shape ends with \[3\]`:                   array.Map(norm, array.Zeros(3, 2)),
		"cannot reshape":                          array.Map(norm, array.Zeros(3).Reshape(2)),
		`has the type \*\[\]int`:                  array.Map(takesPointer, 1),
		"which no array holds":                    array.Map(returnsSlice, 1),
		"has 2 results; use MapAll":               array.Map(pair, 1),
		"has not been created":                    array.Map(countAndFail, 1, array.Sums{}),
		"is a function literal":                   array.Map(func(int) int { return 0 }, 1),
		"first argument is a function":            array.Map(7),
	} {
		if !regexp.MustCompile(want).MatchString(fmt.Sprint(have.Err())) {
			t.Errorf("the error is %v, want %s", have.Err(), want)
		}
	}
}

func TestFailedMapLeavesAccumulatorsUnchanged(t *testing.T) {
	sums := array.NewSums(2)
	if _, err := array.MapAll(countAndFail, array.Iota(3), sums); err == nil || slices.Max(sums.Int64s()) != 0 {
		t.Errorf("the error is %v, and the sums are %v", err, sums.Int64s())
	}
}

func TestTypesKeepTheirBitsInFiles(t *testing.T) {
	long := make([]float64, 300_000)
	for i := range long {
		long[i] = 1 / float64(i+1)
	}
	path := filepath.Join(t.TempDir(), "a.npy")
	for _, a := range []*array.Array{
		array.FromSlice([]uint32{0x7fa00001, math.MaxUint32}), array.FromSlice([]int64{math.MinInt64, -1}, 2, 1),
		array.FromSlice([]uint64{math.MaxUint64}).Reshape(), array.FromSlice([]int64{}), vector(0.5, 2),
		array.FromSlice(long),
	} {
		must(0, a.Save(path))
		loaded := must(array.Load(path))
		if loaded.DType() != a.DType() || loaded.String() != a.String() ||
			!slices.Equal(must(loaded.Float64s()), must(a.Float64s())) {
			t.Errorf("%v %v came back as %v %v", a.DType(), a, loaded.DType(), loaded)
		}
	}
	if !slices.Equal(must(must(array.Load(path)).Float64s()), long) {
		t.Error("the elements have changed")
	}
}
