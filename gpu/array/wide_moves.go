package array

import (
	"slices"

	"idlemesh/gpu/array/internal/lazy"
	"idlemesh/gpu/array/internal/own"
)

// bits returns the wide array a as unsigned integers, for a kernel that only moves elements.
func (a *Array) bits() *Array {
	if a.dtype == Uint32 {
		return a
	}
	return a.withBitsAs(Uint64)
}

// selectWide is Where for two wide arrays of one type.
func selectWide(mask, yes, no *Array) *Array {
	kernel := yes.kernelFor(own.Select32, own.Select64, own.Select64, own.Select64)
	return yes.call(kernel, mask.as(Float32), yes.bits(), no.bits()).withBitsAs(yes.dtype)
}

// gather returns the elements at some row-major positions of the wide array a. If continuation is not nil, the
// positions index the concatenation of a and continuation.
func (a *Array) gather(positions any, continuation *Array) *Array {
	if continuation == nil {
		continuation = wideArray(a.dtype, graph().Empty(0).AsWords(), []int{0}, a.wide.run)
	}
	kernel := a.kernelFor(own.Gather32, own.Gather64, own.Gather64, own.Gather64)
	return a.wide.run(kernel, positions, a.bits(), continuation.bits())[0].withBitsAs(a.dtype)
}

// rearrange implements each for a wide array. Wide memory has no strided views, so rearrange applies f to a tensor of
// the elements' positions, and gathers the elements from the resulting positions.
func (a *Array) rearrange(f func(*lazy.Tensor) *lazy.Tensor) *Array {
	positions := Arange(a.Size()).Reshape(a.shape()...)
	moved := positions.each(f)
	if moved.tensor() == positions.tensor() {
		return a
	}
	return a.gather(moved, nil)
}

// mergeWide is merge for wide arrays of one type.
func mergeWide(f func(parts []*lazy.Tensor) *lazy.Tensor, arrays []*Array) *Array {
	var positions []*Array
	start := 0
	for _, a := range arrays {
		count([]int{start + a.Size()})
		positions = append(positions, Arange(a.Size()).Add(start).Reshape(a.shape()...))
		start += a.Size()
	}
	first, second := joinHalves(arrays)
	return first.gather(merge(f, positions...), second)
}

// joinHalves concatenates the elements of some wide arrays into at most two arrays, because gather reads from two.
func joinHalves(arrays []*Array) (first, second *Array) {
	if len(arrays) == 1 {
		return arrays[0], nil
	}
	var halves []*Array
	for half := range slices.Chunk(arrays, ceilDiv(len(arrays), 2)) {
		joined, rest := joinHalves(half)
		if rest != nil {
			joined = joined.gather(Iota(joined.Size()+rest.Size()), rest)
		}
		halves = append(halves, joined)
	}
	return halves[0], halves[1]
}
