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
// vector a. The result has at least minLength elements. The sums are float64, as in NumPy. It waits for the
// device whenever [Array.Bincount] would.
func (a *Array) WeightedBincount(weights *Array, minLength int) *Array {
	return a.then(func() *Array {
		bins, n := a.asBins(minLength)
		return sumWeights(bins, weights.widened(), Float64, n)
	})
}

// asBins checks the operand of Bincount, and returns it as integers with the length of the result.
func (a *Array) asBins(minLength int) (bins *Array, n int) {
	switch {
	case a.rank() != 1 || !a.dtype.isWhole():
		abort.Errorf("the bins are a vector of integers, not %v of shape %v; use Reshape(-1) or AsType", a.dtype, a.shape())
	case minLength < 0:
		abort.Errorf("the least length is %d, but cannot be negative", minLength)
	}
	bins = a.asPositions()
	if a.Size() == 0 || between(0, minLength-1).contains(bins.bounds) {
		return bins, minLength
	}
	bins = bins.measured()
	if bins.bounds.low < 0 {
		abort.Errorf("the bin %v is negative; add an offset, or use Clip", bins.Min())
	}
	return bins, max(minLength, int(min(bins.bounds.high, maxExact))+1)
}

func sumWeights(bins, weights *Array, t DType, n int) *Array {
	if !slices.Equal(bins.shape(), weights.shape()) {
		abort.Errorf("the weights have the shape %v, but the array has %v", weights.shape(), bins.shape())
	}
	weights.requireReal()
	return Zeros(n).as(t).AddAt(weights.as(t), bins)
}

// Histogram counts the elements of a between each two neighbours of some ascending edges, such as those from Linspace.
// A bin includes its lower edge, and the last one also its upper edge. Elements outside the edges are not counted.
func (a *Array) Histogram(edges *Array) *Array {
	return a.then(func() *Array {
		bins := a.binsBetween(edges)
		return Full(0, edges.Size()+1).AddAt(1, bins).Slice(0, 1, -1)
	})
}

// WeightedHistogram is like Histogram, but adds the weight of each element. The sums have the type of the weights.
func (a *Array) WeightedHistogram(weights, edges *Array) *Array {
	return a.then(func() *Array {
		abort.On(weights.failure())
		if weights.Size() > 0 {
			weights.refuseBooleans()
		}
		n := edges.Size() + 1
		sum := func(x []*Array) *Array { return sumWeights(x[1], x[0], x[0].dtype, n) }
		bins := a.binsBetween(edges)
		return derive(func() (operation, []*Array) { return sum, []*Array{bins} }, weights).Slice(0, 1, -1)
	})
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
