package cases

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"sort"

	"idlemesh/cli/internal/toolchain/gokernel/testdata/cases/shapes"
)

//idlemesh:kernel
func Loops(a, b uint64) (out [6]uint64) {
rows:
	for i := range int8(a) {
		for j := uint64(0); ; j++ {
			switch {
			case j > b%5:
				continue rows
			case i == 20:
				break rows
			case j == 1:
				continue
			}
			out[0] = out[0]*3 + uint64(i) + j
		}
	}
	n := a % 9
	for i := range n {
		n--
		i *= 2
		out[1] += i
	}
	var last uint8
	for last = range uint8(b) {
	}
	out[2] = uint64(last)
	for x := a; x != 0 && (x&1 == 0 || !(x > b && out[3] > 3)); x >>= 1 {
		out[3]++
	}
	var window [70]uint64
	for i, end := 0, int8(b); i < 1; i++ {
		for j := int8(3); j < end; j++ {
			out[5] += uint64(j)
		}
	}
	for i := 2; i < len(window); i++ {
		window[i] = window[i-1] + window[i-2] + a
	}
	for i := 0; i < 9; i++ {
		i += int(b % 3)
		out[5] += window[69-i]
	}
	if a > b {
		goto done
	}
	out[4] = 7
done:
	return
}

//idlemesh:kernel
func Switches(a, b uint64) (out [3]uint64) {
	switch x := a % 7; x {
	case 0, 1:
		out[0] = 1
		fallthrough
	default:
		out[0] += 10
		if b&1 == 0 {
			break
		}
		fallthrough
	case b % 7:
		out[0] += 100
	case 5:
	}
	if x := int8(a); x < 0 && b > 5 {
		out[1] = 1
	} else if x > 3 || b == 0 {
		out[1] = 2
	} else {
		out[1] = 3
	}
	out[2] = flag(b != 0 && a/b > 1 || a == 1)
	return out
}

type counter struct{ n uint64 }

func (c *counter) next() uint64 {
	c.n = c.n*5 + 1
	return c.n
}

func swap(a, b uint64) (x, y uint64) {
	x, y = a, b
	return y, x
}

func difference(a, b uint64) uint64 { return a - b }

func total(values ...uint64) (sum uint64) {
	for _, x := range values {
		sum = sum*3 + x
	}
	return sum
}

//idlemesh:kernel
func Assignments(a, b uint64) [9]uint64 {
	before := a
	a, b = b, a+b
	a, fresh := swap(a, b)
	c := counter{a}
	mixed := c.next() - c.next()*c.next()
	var cells [4]uint64
	i := b % 4
	i, cells[i] = 3-i, 9
	cells[c.next()%4] += c.next()
	cells[0], cells[i] = cells[i], cells[0]
	return [...]uint64{before, a, b, fresh, mixed, total(cells[:]...), difference(swap(a, b)), total(), total(a, b, 1)}
}

type particle struct {
	shapes.Vector
	alive bool
	kind  int8
	mass  float64
	tags  [3]uint16
}

//idlemesh:kernel
func Structs(a, b uint64) [6]uint64 {
	p := particle{Vector: shapes.Vector{X: int32(a), Z: int32(b)}, kind: int8(a), tags: [3]uint16{2: uint16(b)}}
	q := p
	q.Rotate()
	q.Vector = q.Plus(shapes.Origin)
	var all [3]particle
	all[a%3], all[b%3] = p, q
	all[1].alive = true
	all[a%3].tags[b%3]--
	r := &all[b%3]
	r.Rotate()
	return [...]uint64{
		p.Hash(), q.Hash(), all[a%3].Hash(), flag(all[0] == p), uint64(r.kind) + flag(r.alive), uint64(r.tags[b%3]),
	}
}

func reversed(x [5]uint64) [5]uint64 {
	for i := 0; i < 2; i++ {
		x[i], x[4-i] = x[4-i], x[i]
	}
	return x
}

//idlemesh:kernel
func Arrays(a, b uint64) (out [5]uint64) {
	x := [5]uint64{a, b, 3}
	y := reversed(x)
	for i, v := range x {
		x[(i+1)%5] += v
	}
	for range 3 {
		var fresh [100]uint8
		fresh[a%100]++
		out[0] += uint64(fresh[a%100])
	}
	out[1], out[2] = total(x[:]...), y[a%5]
	out[3] = reversed(y)[b%5] + [3]uint64{7, 8, 9}[a%3]
	for _, v := range &x {
		x[4] = 1
		out[4] += v
	}
	return out
}

func trim(s []uint16) []uint16 {
	for len(s) > 0 && s[0]&1 == 0 {
		s = s[1:]
	}
	return s
}

//idlemesh:kernel
func Slices(a, b uint64) (out [8]uint64) {
	var storage [20]uint16
	for i := range storage {
		storage[i] = uint16(a >> i)
	}
	s := trim(storage[b%4 : 10 : 15])
	out[0], out[1] = uint64(len(s)), uint64(cap(s))
	out[2] = uint64(copy(storage[1:], s))
	clear(storage[8 : 8+b%3])
	previous, current := make([]uint16, b%8, 8), []uint16{1, 2, 3}
	for range a % 3 {
		previous, current = current, previous
	}
	var none []uint16
	if a&1 == 0 {
		none = current
	}
	out[3] = uint64(copy(none, storage[:]))<<1 | flag(none == nil)
	for i, x := range storage[:12] {
		out[4] = out[4]*7 + uint64(x) + uint64(i)
	}
	out[5], out[6] = uint64(len(previous)), uint64([2]uint16(storage[b%9:])[1])
	(*[2]uint16)(storage[4:])[1] = 77
	out[7] = uint64(storage[5])
	return out
}

type generator struct {
	state *counter
	step  uint64
}

func (g generator) draw() uint64 { return g.state.next() + g.step }

func larger(p, q *uint64) *uint64 {
	if *p > *q {
		return p
	}
	return q
}

//idlemesh:kernel
func Pointers(a, b uint64) (out [6]uint64) {
	*larger(&a, &b) /= 2
	g := generator{&counter{a}, b}
	out[0] = g.draw() ^ g.draw()
	p := new(uint64)
	q := &p
	**q = b
	var chosen *uint64
	if a&1 == 0 {
		chosen = &out[1]
	} else if a&2 == 0 {
		chosen = p
	}
	if chosen != nil {
		*chosen += 5
	}
	out[2], out[3], out[4], out[5] = a, *p, flag(chosen == p), *new(a + 1)
	return out
}

func repeat(n uint64, f func(uint64)) {
	for i := range n {
		f(i)
	}
}

//idlemesh:kernel
func Closures(a, b uint64) [3]uint64 {
	sum := a
	add := func(x uint64) { sum = sum*3 + x + b }
	snapshot := sum
	repeat(a%5, add)
	b++
	add(sum)
	operation := difference
	return [...]uint64{sum, snapshot, func() uint64 { return operation(a, b) }()}
}

func hashOf[T interface{ Hash() uint64 }](x T) uint64 { return x.Hash() }

//idlemesh:kernel
func Generics(a, b uint64) (out [2]uint64) {
	var s shapes.Stack[shapes.Vector]
	for i := range a % 9 {
		s.Push(shapes.Vector{X: int32(i), Y: int32(b)})
	}
	for v, ok := s.Pop(); ok; v, ok = s.Pop() {
		out[0] = out[0]*3 + hashOf(v) + hashOf(&v)
	}
	out[1] = uint64(cmp.Compare(int8(a), int8(b)))
	return out
}

//idlemesh:kernel
func Strings(a, b uint64) (out [4]uint64) {
	const text = "abracadabra"
	x, y := text[a%8:][:3], text[b%11:]
	var buffer [4]byte
	copy(buffer[:], y)
	switch x {
	case "abr":
		out[0] = 1
	case "cad", "":
		out[0] = 2
	}
	out[1], out[2] = flag(x < y)|flag(x == y)<<1|flag(x >= y)<<2, uint64(len(y))+uint64(x[b%3])
	out[3] = uint64(binary.BigEndian.Uint32(buffer[:]))
	return out
}

type entry struct {
	name    string
	weights []float32
	scale   int8
}

var (
	primes    = []uint16{2, 3, 5, 7, 11, 13}
	sparse    = [300]int16{5: -1, 299: 7}
	entries   = [...]entry{{"one", []float32{0.1}, -1}, {name: "three", weights: []float32{1, 2, 3}}}
	tolerance = math.Sqrt(2) / 8
	evens     = [3]uint64{0, 2, 4}
	negate    = func(x uint64) uint64 { return -x }
)

//idlemesh:kernel
func Tables(a, b uint64) [6]uint64 {
	e := entries[a%2]
	local := [3]uint64{a, b}
	either := &evens
	if b&1 == 0 {
		either = &local
	}
	return [...]uint64{
		uint64(primes[a%6]), uint64(sparse[b%300]), canonical(e.weights[len(e.weights)-1]) + uint64(e.scale),
		uint64(e.name[1]), canonical(tolerance), negate(either[a%3]),
	}
}

//idlemesh:kernel
func Library(a, b uint64) [4]uint64 {
	var random rand.PCG
	random.Seed(a, b)
	position, _ := slices.BinarySearch(primes, uint16(a%16))
	root := sort.Search(1<<16, func(i int) bool { return uint64(i*i) >= b })
	return [...]uint64{random.Uint64(), random.Uint64(), uint64(position), uint64(root)}
}

//idlemesh:kernel
func BadIndex(a, b uint64) [1]uint64 {
	cells := [300]uint8{7: 1}
	return [...]uint64{uint64(cells[int(a)] + cells[:10][int8(b)])}
}

//idlemesh:kernel
func BadSlice(a, b uint64) [1]uint64 {
	var cells [70]uint8
	return [...]uint64{uint64(len(cells[:5][int32(a):b]))}
}

//idlemesh:kernel
func BadPointer(a, b uint64) [1]uint64 {
	var p *particle
	q := particle{kind: 3}
	if a > b {
		p = &q
	}
	if a == 7 {
		panic("seven")
	}
	return [...]uint64{uint64(*&p.kind)}
}

//idlemesh:kernel
func BadShift(a, b uint64) [1]uint64 { return [...]uint64{a << int8(b)} }

//idlemesh:kernel
func Unrolled(a, b uint64) (out [3][3]uint64) {
	m := [3][3]uint64{{a, 1, 2}, {3, b, 4}, {5, 6, a ^ b}}
	for i := range 3 {
		for j := range m {
			if j > 0 {
				out[i][j] = out[i][j-1]
			}
			for k, x := range m[i] {
				if x == 1 {
					continue
				} else if x == 7 {
					break
				}
				out[i][j] += x * m[k][j]
			}
		}
	}
	return out
}

type histogram struct {
	counts [80]uint32
	labels string
}

func filled(seed uint64) (h histogram) {
	for i := range h.counts {
		h.counts[i] = uint32(seed) * uint32(i)
	}
	h.labels = "xyz"
	return h
}

func spoil(h histogram, original *histogram) uint64 {
	original.counts[9]++
	return uint64(h.counts[9])
}

//idlemesh:kernel
func LargeValues(a, b uint64) (out [2000]uint64) {
	x, y := filled(a), filled(b)
	kept := x
	x, y = y, x
	out[0], out[1999] = spoil(y, &y), uint64(kept.counts[9])+uint64(x.labels[a%3])
	y = histogram{}
	out[1+a%1000] = uint64(x.counts[b%80] + y.counts[3] + filled(a + b).counts[2])
	return out
}
