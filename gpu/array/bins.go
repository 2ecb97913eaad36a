package array

import "idlemesh/gpu/array/internal/lazy"

// This file implements scatter-add for floats. The built-in kernel adds the rows that go to one position sequentially,
// which loses precision if there are many. The functions here therefore give it runs of at most maxRun rows for a
// position, and then add the partial sums as Sum does.

const (
	maxRun = 64
	// A destination with at most maxCopiedRows rows gets a separate copy for each run of values. The copies take at
	// most four times the memory of the values.
	maxCopiedRows = 4 * maxRun
	// A small destination gets at most tileLen values at a time. Their positions then stay in a CPU's cache, and the
	// positions in all copies together are small enough to be exact in float32.
	tileLen = 1 << 19
)

// addFloatRows returns a with rows[i] added to row numbers[i], for floats and complex numbers.
func (a *Array) addFloatRows(numbers, rows *Array) *Array {
	switch size := a.shape()[0]; {
	case numbers.Size() <= maxRun:
	case size <= maxCopiedRows:
		return a.Add(sumInCopies(numbers, rows, size))
	case numbers.mostRepeats(size) > maxRun:
		order := numbers.ArgSort(0)
		return a.addSortedRows(numbers.At(order), rows.At(order), numbers.mostRepeats(size))
	}
	return a.addInOrder(numbers, rows)
}

func (a *Array) addInOrder(numbers, rows *Array) *Array {
	words := numbers.words()
	return merge(func(t []*lazy.Tensor) *lazy.Tensor { return t[0].AddRows(words, t[1]) }, a, rows)
}

// zeroRows returns a table of zeros for some rows.
func zeroRows(size int, rows *Array) *Array { return Zeros(size, rows.shape()[1]).as(rows.dtype) }

// sumInCopies returns a matrix with size rows, in which row i is the sum of the rows whose number is i. Each run of
// maxRun rows is added into its own copy of the matrix, and the copies are then summed. It does not wait for the
// device.
func sumInCopies(numbers, rows *Array, size int) *Array {
	n := numbers.Size()
	cut := n - n%maxRun // A remainder is summed apart, because padding would copy all rows.
	if n > tileLen {
		cut = n / 2 / maxRun * maxRun
	}
	if cut > 0 && cut < n {
		first := sumInCopies(numbers.Slice(0, 0, cut), rows.Slice(0, 0, cut), size)
		return first.Add(sumInCopies(numbers.Slice(0, cut, End), rows.Slice(0, cut, End), size))
	}
	runs := ceilDiv(n, maxRun)
	positions := numbers.Reshape(runs, -1).Add(Arange(runs).Mul(size).ExpandDims(1)).Reshape(n)
	return zeroRows(runs*size, rows).addInOrder(positions, rows).Reshape(runs, size, -1).Sum(0)
}

// mostRepeats returns how often the most frequent element of a occurs. The elements are positions below size. It waits
// for the device, and caches the result, so a loop that reuses the positions waits only once.
func (a *Array) mostRepeats(size int) int {
	if a.repeats.Load() == 0 {
		counts := Full(0, size, 1).addRows(a, Full(1, a.Size(), 1))
		a.repeats.Store(counts.Max().readIntegers(0, 1)[0])
	}
	return int(a.repeats.Load())
}

// addSortedRows returns a with rows[i] added to row numbers[i], for row numbers in ascending order, none of which
// occurs more than repeats times. Each round replaces adjacent rows with the same number, up to maxRun at a time, by
// their sum.
func (a *Array) addSortedRows(numbers, rows *Array, repeats int) *Array {
	for ; repeats > maxRun; repeats = repeats/maxRun + 2 {
		n := numbers.Size()
		startsRun := Arange(n).Mod(maxRun).Equal(0).Or(numbers.NotEqual(numbers.Roll(0, 1)))
		run := startsRun.CumSum(0).Sub(1)
		runs := int(run.At(-1).readIntegers(0, 1)[0]) + 1
		numbers, rows = numbers.scatter(Where(startsRun, run, nowhere), runs), zeroRows(runs, rows).addInOrder(run, rows)
	}
	return a.addInOrder(numbers, rows)
}
