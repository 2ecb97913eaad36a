package ndarray

import (
	"math"
	"math/bits"

	"idlemesh/gpu/kernel"
)

// Each element becomes an unsigned key with the same order. A radix sort then takes the most significant bits in which
// a range's keys differ, so it adapts to their distribution.

// A list holds keys, and their positions unless those are nil.
type list struct {
	keys      []uint64
	positions []uint32
}

func (l list) slice(lo, hi int) list {
	if l.positions == nil {
		return list{keys: l.keys[lo:hi]}
	}
	return list{l.keys[lo:hi], l.positions[lo:hi]}
}

// A keyCodec converts between the bits of elements and their keys.
type keyCodec struct {
	// sign is the sign bit of a signed type, and infinity has the bits of a float's.
	sign, infinity, nan uint64
	// all has every bit of an element, and reversal has them too if the order is descending.
	all, reversal uint64
	joinsZeros    bool
}

func newKeyCodec(c *kernel.Command) keyCodec {
	k := keyCodec{all: math.MaxUint64 >> (64 - 8*c.A.Type.ElementSize()), joinsZeros: c.Flags&kernel.Positions != 0}
	switch c.A.Type {
	case kernel.F32:
		k.sign, k.infinity, k.nan = 1<<31, 0x7f800000, 0x7fc00000
	case kernel.F64:
		k.sign, k.infinity, k.nan = 1<<63, 0x7ff0000000000000, 0x7ff8000000000000
	case kernel.I32, kernel.I64:
		k.sign = k.all/2 + 1
	}
	if c.Flags&kernel.Descending != 0 {
		k.reversal = k.all
	}
	return k
}

func (k *keyCodec) encode(x uint64) uint64 {
	if k.infinity == 0 {
		return x ^ k.sign ^ k.reversal
	}
	switch magnitude := x &^ k.sign; {
	case magnitude > k.infinity:
		x = k.nan
	case magnitude == 0 && k.joinsZeros:
		x = 0
	}
	return x ^ (k.sign | k.all&-uint64(truth(x&k.sign != 0))) ^ k.reversal
}

func (k *keyCodec) decode(key uint64) uint64 {
	key ^= k.reversal
	if k.infinity == 0 {
		return key ^ k.sign
	}
	return key ^ (k.sign | k.all&-uint64(truth(key&k.sign == 0)))
}

func (r *Runner) sort() {
	if r.c.A.Type.ElementSize() == 4 {
		sortAs[uint32](r)
	} else {
		sortAs[uint64](r)
	}
}

func sortAs[T uint32 | uint64](r *Runner) {
	m, n, k, _ := r.sizes()
	codec := newKeyCodec(r.c)
	sortRow := func(w *worker, row int, host Host) {
		sorted := firstOf(w, host, as[T](r.a)[row*n:][:n], k, codec)
		if sorted.positions == nil {
			for i, dst := 0, as[T](r.dst)[row*k:][:k]; i < k; i++ {
				dst[i] = T(codec.decode(sorted.keys[i]))
			}
			return
		}
		for i, dst := 0, as[int64](r.dst)[row*k:][:k]; i < k; i++ {
			dst[i] = int64(sorted.positions[i])
		}
	}
	if m >= r.Threads || n < grain {
		r.inRanges(m, 16*n, func(w *worker, lo, hi int) {
			for row := lo; row < hi; row++ {
				sortRow(w, row, nil)
			}
		})
		return
	}
	w := r.getWorker()
	defer r.putWorker(w)
	for row := range m {
		sortRow(w, row, r.Host)
	}
}

// firstOf returns the first k elements of the sorted row. It keeps only a few times k candidates, and skips an element
// that comes after k of them. It uses the host's threads, unless that is nil.
func firstOf[T uint32 | uint64](w *worker, host Host, row []T, k int, codec keyCodec) list {
	room := min(len(row), 4*k+32)
	all, spare := list{keys: buffer[uint64](w, 0, room)}, list{keys: buffer[uint64](w, 1, room)}
	if codec.joinsZeros {
		all.positions, spare.positions = buffer[uint32](w, 2, room), buffer[uint32](w, 3, room)
	}
	count, last := 0, uint64(math.MaxUint64)
	for i, x := range row {
		key := codec.encode(uint64(x))
		if key > last {
			continue
		}
		if count == room {
			sortList(host, all, spare, false)
			count, last = k, all.keys[k-1]
		}
		all.keys[count] = key
		if codec.joinsZeros {
			all.positions[count] = uint32(i)
		}
		count++
	}
	sortList(host, all.slice(0, count), spare.slice(0, count), false)
	return all
}

const (
	// maxInserted is the longest list for an insertion sort.
	maxInserted = 24
	// maxDigit is the most bits that one pass sorts by.
	maxDigit = 11
)

// sortList sorts l stably, with the help of spare memory of the same length. The result is in spare if toSpare is set,
// and otherwise in l.
func sortList(host Host, l, spare list, toSpare bool) {
	result := l
	if toSpare {
		result = spare
	}
	least, most := l.keys[0], l.keys[0]
	for _, key := range l.keys {
		least, most = min(least, key), max(most, key)
	}
	if len(l.keys) <= maxInserted || least == most {
		insertAll(result, l)
		return
	}
	digit := min(maxDigit, bits.Len(uint(len(l.keys))))
	shift := max(0, bits.Len64(most-least)-digit)
	var small [1 << 7]uint32
	ends := small[:]
	if buckets := int((most-least)>>shift) + 1; buckets <= len(small) {
		ends = ends[:buckets]
	} else {
		ends = new([1 << maxDigit]uint32)[:buckets]
	}
	distribute(spare, l, ends, least, uint(shift))
	if host == nil || len(l.keys) < grain {
		sortBuckets(spare, l, 0, ends, !toSpare)
		return
	}
	sortBucketsInParallel(host, spare, l, append([]uint32{0}, ends...), !toSpare)
}

// sortBucketsInParallel takes the start of each bucket, and then the end of the last.
func sortBucketsInParallel(host Host, l, spare list, starts []uint32, toSpare bool) {
	host.Parallel(len(starts)-1, func(i int) { sortBuckets(l, spare, int(starts[i]), starts[i+1:i+2], toSpare) })
}

// distribute moves each key to its bucket, and leaves the end of each bucket in ends, which must be zero.
func distribute(to, from list, ends []uint32, least uint64, shift uint) {
	for _, key := range from.keys {
		ends[(key-least)>>(shift&63)]++
	}
	var start uint32
	for i, count := range ends {
		ends[i] = start
		start += count
	}
	for i, key := range from.keys {
		end := &ends[(key-least)>>(shift&63)]
		to.keys[*end] = key
		if from.positions != nil {
			to.positions[*end] = from.positions[i]
		}
		*end++
	}
}

// sortBuckets sorts consecutive buckets, as sortList does. One insertion sort takes each run of short ones.
func sortBuckets(l, spare list, start int, ends []uint32, toSpare bool) {
	result, done := l, start
	if toSpare {
		result = spare
	}
	for _, end := range ends {
		if end := int(end); end-start > maxInserted {
			insertAll(result.slice(done, start), l.slice(done, start))
			sortList(nil, l.slice(start, end), spare.slice(start, end), toSpare)
			done = end
		}
		start = int(end)
	}
	insertAll(result.slice(done, start), l.slice(done, start))
}

// insertAll is an insertion sort, whose result may be in the place of its input.
func insertAll(to, from list) {
	keys := to.keys[:len(from.keys)]
	if from.positions == nil {
		for i, key := range from.keys {
			for ; i > 0 && keys[i-1] > key; i-- {
				keys[i] = keys[i-1]
			}
			keys[i] = key
		}
		return
	}
	for i, key := range from.keys {
		position := from.positions[i]
		for ; i > 0 && keys[i-1] > key; i-- {
			keys[i], to.positions[i] = keys[i-1], to.positions[i-1]
		}
		keys[i], to.positions[i] = key, position
	}
}
