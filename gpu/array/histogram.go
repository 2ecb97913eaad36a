package array

import (
	"slices"

	"idlemesh/gpu/internal/runner/abort"
)

// Bincount returns how often each integer from 0 on occurs in the vector a. The result has at least minLength elements.
// Bincount waits for the device unless the integers are known to be below that, as they are after Clip.
func (a *Array) Bincount(minLength int) *Array {
	return a.then(func() *Array {
		bins, n := a.asBins(minLength)
		return Full(0, n).AddAt(1, bins)
	})
}

// WeightedBincount returns, for each integer from 0 on, the sum of the weights at the positions where it occurs in the
// vector a. The result has at least minLength elements. The sums are floats, and as accurate as Sum. It waits for the
// device whenever [Array.Bincount] would.
func (a *Array) WeightedBincount(weights *Array, minLength int) *Array {
	return a.then(func() *Array {
		bins, n := a.asBins(minLength)
		return sumWeights(bins, weights, n)
	})
}

// asBins checks the operand of Bincount, and returns it as int32 with the length of the result.
func (a *Array) asBins(minLength int) (bins *Array, n int) {
	switch {
	case a.rank() != 1 || !a.dtype.isWhole():
		abort.Errorf("the bins are a vector of integers, not %v of shape %v; use Reshape(-1) or AsType", a.dtype, a.shape())
	case minLength < 0:
		abort.Errorf("the least length is %d, but cannot be negative", minLength)
	}
	bins = a.fitted(Int32, nil)
	if a.Size() == 0 || (interval{0, minLength - 1}).contains(bins.bounds) && minLength > 0 {
		return bins, minLength
	}
	actual := bins.actualBounds()
	if actual.low < 0 {
		abort.Errorf("the bin %d is negative; add an offset, or use Clip", actual.low)
	}
	return bins.within(actual), max(minLength, actual.high+1)
}

func sumWeights(bins, weights *Array, n int) *Array {
	if !slices.Equal(bins.shape(), weights.shape()) {
		abort.Errorf("the weights have the shape %v, but the array has %v", weights.shape(), bins.shape())
	}
	weights.requireReal()
	values := weights.atLeast(Float32)
	return values.filled(0, n).AddAt(values, bins)
}

// Histogram counts the elements of a between each two neighbours of some ascending edges, such as those from Linspace.
// A bin includes its lower edge, and the last one also its upper edge. Elements outside the edges are not counted.
func (a *Array) Histogram(edges *Array) *Array {
	return a.then(func() *Array {
		bins := a.binsBetween(edges)
		return Full(0, edges.Size()+1).AddAt(1, bins).Slice(0, 1, -1)
	})
}

// WeightedHistogram is to Histogram as WeightedBincount is to Bincount.
func (a *Array) WeightedHistogram(weights, edges *Array) *Array {
	return a.then(func() *Array { return sumWeights(a.binsBetween(edges), weights, edges.Size()+1).Slice(0, 1, -1) })
}

// binsBetween returns the bin of each element. It counts one bin below all edges, and one above.
func (a *Array) binsBetween(edges *Array) *Array {
	if edges.rank() != 1 || edges.Size() == 0 {
		abort.Errorf("the edges are a vector that is not empty, not an array of shape %v", edges.shape())
	}
	if edges.Slice(0, 1, End).Less(edges.Slice(0, 0, -1)).anyHolds() {
		abort.Errorf("the edges do not ascend; order them with Sort")
	}
	return Where(a.Equal(edges.At(-1)), edges.Size()-1, edges.SearchSorted(a, SideRight))
}
