package array_test

import (
	"math"
	"testing"

	"idlemesh/gpu/array"
)

func TestBinsAndSearches(t *testing.T) {
	x, edges := vector(-1, 0, 0.5, 1, 2, 3, math.NaN()), array.Linspace(0, 2, 3)
	checkExamples(t, []example{
		{vector(3, 1, 3).Bincount(0), "int64 [0 1 0 2]"},
		{vector(1).Bincount(3), "int64 [0 1 0]"},
		{vector(2, 0, 2).WeightedBincount(vector(1, 2, 3), 0), "float64 [2 0 4]"},
		{x.Histogram(edges), "int64 [2 2]"},
		{x.WeightedHistogram(x, edges), "float64 [0.5 3]"},
		{edges.SearchSorted(x, "left"), "int64 [0 0 1 1 2 3 3]"},
		{edges.SearchSorted(x, "right"), "int64 [0 1 1 2 3 3 3]"},
		{vector(1, -1).Bincount(3), "the bin -1 is negative"},
		{x.Bincount(3), "a vector of integers, not float64"},
		{x.Histogram(edges.Flip(0)), "the edges do not ascend"},
		{x.WeightedHistogram(edges, edges), "the weights have the shape [3], but the array has [7]"},
		{edges.SearchSorted(x, "middle"), `the side is "left" or "right"`},
	})
}
