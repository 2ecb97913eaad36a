package array

import (
	"math"
	"slices"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/lazy"
	"idlemesh/gpu/kernel"
)

const cellSize = 8

// A launch has one list of cells for each operation.
type cellList uint8

const (
	sumList cellList = iota
	minimumList
	maximumList
	listCount
)

// A cells holds the integers of an accumulator where they were last changed: in the module or on the device. If they
// are in neither, they are still neutral.
type cells struct {
	mutable
	list   cellList
	length int

	host []int64
	// On the device they are a part of a launch's cells. The next launch with the same accumulators needs no copy.
	joined *lazy.Tensor
	offset int
}

// newCells returns the cells of n accumulators that each take some. Like make, it panics if there are too many.
func newCells(list cellList, n, each int) *cells {
	c := &cells{since: now(), list: list}
	if err := abort.Catch(func() { c.length = count([]int{n, each}) }); err != nil {
		panic(located(err))
	}
	return c
}

func (c *cells) len() int {
	if c == nil {
		return 0
	}
	return c.length
}

func (c *cells) neutral() int64 { return [...]int64{0, math.MaxInt64, math.MinInt64}[c.list] }

// tensor returns the cells on the device.
func (c *cells) tensor() *lazy.Tensor {
	if c != nil {
		abort.On(c.err)
	}
	switch {
	case c.len() == 0:
		return graph().Zeros(kernel.I64, 0)
	case c.joined != nil:
		return c.joined.Range(0, c.offset, c.offset+c.length)
	case c.host != nil:
		return FromSlice(c.host).re
	}
	return graph().Integer(kernel.I64, c.neutral(), c.length)
}

func (c *cells) array() *Array { return try(func() *Array { return newArray(Int64, c.tensor()) }) }

func (c *cells) setTensor(joined *lazy.Tensor, offset int) {
	c.host, c.joined, c.offset = nil, joined, offset
}

// int64s returns a copy of the cells, and panics with the error of a Map that has changed them.
func (c *cells) int64s() []int64 {
	noteEffect(always)
	switch {
	case c != nil && c.err != nil:
		panic(returned(c.err))
	case c.len() == 0:
		return []int64{}
	case c.host != nil:
		return slices.Clone(c.host)
	case c.joined == nil:
		return slices.Repeat([]int64{c.neutral()}, c.length)
	}
	all, err := c.array().Int64s()
	if err != nil {
		panic(err)
	}
	return all
}

// inModule returns the cells for the module to change.
func (c *cells) inModule() []int64 {
	if c == nil {
		return nil
	}
	if c.since != never {
		if err := abort.Catch(func() { beforeChange(c.since) }); err != nil {
			panic(located(err))
		}
	}
	if c.host == nil || c.err != nil {
		c.host, c.joined = c.int64s(), nil
	}
	return c.host
}

// A cellLayout arranges the accumulators of a launch. One that is passed twice is there once.
type cellLayout [listCount][]*cells

func (l *cellLayout) add(c *cells) {
	if c == nil {
		abort.Errorf("the accumulator has not been created; use a function such as NewSums")
	}
	if c.length > 0 {
		c.beforeChange()
	}
	if !slices.Contains(l[c.list], c) {
		l[c.list] = append(l[c.list], c)
	}
}

func lengthOf(all []*cells) (n int) {
	for _, c := range all {
		n += c.length
	}
	return n
}

// firstOf returns the number of an accumulator's first cell within its list.
func (l *cellLayout) firstOf(c *cells) int { return lengthOf(l[c.list][:slices.Index(l[c.list], c)]) }

// join returns all cells in the order of a launch, or nil if there are none. It gives a call the lengths of the lists.
func (l *cellLayout) join(call *kernel.Map) *lazy.Tensor {
	if len(l[sumList])+len(l[minimumList])+len(l[maximumList]) == 0 {
		return nil
	}
	all := slices.Concat(l[:]...)
	total := count([]int{lengthOf(all)})
	if total == 0 {
		return nil
	}
	call.Sums, call.Minima = uint32(lengthOf(l[sumList])), uint32(lengthOf(l[minimumList]))
	call.Maxima = uint32(lengthOf(l[maximumList]))
	isJoined, offset := all[0].joined != nil && all[0].joined.Len() == total, 0
	for _, c := range all {
		isJoined = isJoined && c.joined == all[0].joined && c.offset == offset
		offset += c.length
	}
	if isJoined {
		return all[0].joined
	}
	parts := make([]*lazy.Tensor, len(all))
	for i, c := range all {
		parts[i] = c.tensor()
	}
	return lazy.Concat(0, parts...)
}

// commit makes the accumulators the parts of the cells that a launch has left.
func (l *cellLayout) commit(joined *lazy.Tensor) {
	offset := 0
	for _, c := range slices.Concat(l[:]...) {
		c.setTensor(joined, offset)
		offset += c.length
	}
}
