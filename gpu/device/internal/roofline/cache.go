package roofline

import (
	"math"
	"slices"
)

// A cache follows the contents of the L2 cache from launch to launch.
type cache struct {
	size    float64
	extents []extent // the most recently used first
}

// An extent is a range of addresses, of which a launch has touched some bytes.
type extent struct {
	start, end, bytes float64
	isDirty           bool
}

func (e extent) overlap(f extent) float64 {
	return max(0, min(e.end, f.end)-max(e.start, f.start)) / (e.end - e.start)
}

// missRate returns the share of accesses that miss at a reuse distance, the distinct bytes touched since the last use.
// It rises from 0 to 1 between half and one and a half times the cache's size, because a real cache is not exactly LRU.
func (c *cache) missRate(distance float64) float64 { return min(1, max(0, distance/c.size-0.5)) }

// A traffic counts the bytes of a launch.
type traffic struct {
	l2, memory float64
	missRate   float64 // share of the reads from the L2 cache that miss
}

// run returns the memory traffic of a launch, of which wave work-groups run at a time. An access can miss for three
// reasons: no earlier launch has left the data in the cache, the copy of an earlier wave has been evicted, or the
// work-group's own copy has.
func (c *cache) run(l Launch, streams []stream, wave float64) (t traffic) {
	groups := float64(l.Groups)
	touched := make([]extent, len(streams))
	var ofLaunch, ofWave float64
	for i, s := range streams {
		touched[i] = s.extent(l)
		isInPlace := slices.ContainsFunc(touched[:i], func(e extent) bool { return touched[i].overlap(e) > 0.5 })
		if !isInPlace {
			ofLaunch += touched[i].bytes
			ofWave += s.Unique * wave * s.unshared(wave, groups)
		}
	}
	var read, missed float64
	for i, s := range streams {
		e := touched[i]
		again := max(0, s.Moved*groups*s.unshared(wave, groups)-e.bytes)
		bytes := e.bytes - c.held(e, max(0, ofLaunch-e.bytes)/2) + again*c.missRate(ofWave)
		t.l2 += s.Moved * groups
		t.memory += bytes
		if !s.IsWritten {
			read += s.Moved * groups
			missed += bytes
		}
	}
	t.missRate = missed / max(1, read)
	for _, e := range touched {
		c.add(e)
	}
	return t
}

// unshared returns the distinct bytes that wave consecutive work-groups touch together, as a share of the sum of what
// each touches alone. It is 1 if they share no data.
func (s stream) unshared(wave, groups float64) float64 {
	span := float64(s.End - s.Start)
	if len(s.Unshared) == 0 || s.Unshared[len(s.Unshared)-1] == 0 {
		return min(1, span/(s.Unique*groups))
	}
	last := len(s.Unshared) - 1
	power, between := math.Modf(math.Log2(wave))
	measured := (1-between)*s.Unshared[min(int(power), last)] + between*s.Unshared[min(int(power)+1, last)]
	return min(measured, span/(s.Unique*wave))
}

// extent returns the range of addresses that the stream covers over a whole launch, with its number of distinct bytes.
func (s stream) extent(l Launch) extent {
	var base uint64 // Scratch memory lies below every buffer.
	if s.Pointer < len(l.Addrs) {
		base = l.Addrs[s.Pointer]
		if l.members != nil {
			base += l.members[0].Distances[s.Pointer]
		}
	}
	groups := float64(l.Groups)
	bytes := s.Unique * groups * s.unshared(groups, groups)
	start, end := float64(base)+float64(s.Start), float64(base)+float64(s.End)
	if isOfSeveralMembers := s.End > bufferDistance; isOfSeveralMembers {
		end = start + bytes
	}
	return extent{start, max(end, start+1), bytes, s.IsWritten}
}

// held returns how many bytes of an extent are still in the cache from earlier launches, and so cause no memory
// traffic. A write is free only if it overwrites data that is still dirty.
func (c *cache) held(e extent, distance float64) (bytes float64) {
	for _, old := range c.extents {
		distance += old.bytes
		if old.isDirty || !e.isDirty {
			bytes += min(e.bytes*e.overlap(old), old.bytes*old.overlap(e)) * (1 - c.missRate(distance))
		}
	}
	return min(bytes, e.bytes)
}

// add records e as the most recently used extent. It replaces the extents that it mostly overlaps, and is dirty if one
// of them was. Extents that are too old to be in the cache any more are forgotten.
func (c *cache) add(e extent) {
	distance := e.bytes
	c.extents = slices.DeleteFunc(c.extents, func(old extent) bool {
		if isReplaced := old.overlap(e) > 0.5; isReplaced {
			e.isDirty = e.isDirty || old.isDirty
			return true
		}
		isGone := c.missRate(distance) == 1
		distance += old.bytes
		return isGone
	})
	c.extents = slices.Insert(c.extents, 0, e)
}
