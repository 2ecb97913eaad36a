package array

import "idlemesh/gpu/array/internal/lazy"

// The kernel adds the rows for one position one after the other, which loses digits if they are many. This file gives
// it at most maxRun of them, and then adds those partial sums as Sum does.

const (
	maxRun = 64
	// A table of at most so many rows gets a copy for each run. That takes at most four times the values' memory.
	maxCopiedRows = 4 * maxRun
	// A small table gets at most tileLen values at a time. Their positions then stay in a CPU's cache, and those in all
	// copies are exact.
	tileLen = 1 << 19
)

// addFloatRows is addRows for floats and complex numbers.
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

// sumInCopies returns the sums of the rows for each of size positions. It does not wait for the device.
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

// mostRepeats returns how often the commonest of some positions below size occurs. It waits for the device, but only
// once for an array that a loop uses again and again.
func (a *Array) mostRepeats(size int) int {
	if a.repeats.Load() == 0 {
		counts := Full(0, size, 1).addRows(a, Full(1, a.Size(), 1))
		a.repeats.Store(counts.Max().readIntegers(0, 1)[0])
	}
	return int(a.repeats.Load())
}

// addSortedRows is like addFloatRows for ascending numbers, of which none occurs more than a given number of times.
// Each round replaces the neighbours that have one number, up to maxRun at a time, by their sum.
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
