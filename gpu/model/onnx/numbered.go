package onnx

import "slices"

// A numbered is a map from numbers, stored as a sorted slice. A Go map has a random hash seed, which would make the
// module's metered work depend on the job's seed.
type numbered[T any] []numberedEntry[T]

type numberedEntry[T any] struct {
	number uint64
	value  T
}

// search is slices.BinarySearchFunc without the call for each comparison, which is expensive in Wasm.
func (n numbered[T]) search(number uint64) (position int, found bool) {
	low, high := 0, len(n)
	for low < high {
		middle := (low + high) / 2
		if n[middle].number < number {
			low = middle + 1
		} else {
			high = middle
		}
	}
	return low, low < len(n) && n[low].number == number
}

func (n numbered[T]) get(number uint64) (value T, found bool) {
	i, found := n.search(number)
	if found {
		value = n[i].value
	}
	return value, found
}

// put stores a value under a number, and returns the value that it has replaced, if any.
func (n *numbered[T]) put(number uint64, value T) (old T, found bool) {
	i, found := n.search(number)
	if found {
		old, (*n)[i].value = (*n)[i].value, value
	} else {
		*n = slices.Insert(*n, i, numberedEntry[T]{number, value})
	}
	return old, found
}

func (n *numbered[T]) remove(number uint64) (old T, found bool) {
	i, found := n.search(number)
	if found {
		old = (*n)[i].value
		*n = slices.Delete(*n, i, i+1)
	}
	return old, found
}
