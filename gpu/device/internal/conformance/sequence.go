package conformance

import (
	"fmt"
	"math"

	"idlemesh/gpu/kernel"
)

func sequences() []testCase {
	all := []testCase{
		rope("one pair", 0, 1, 1, 2, 0, 0), rope("heads", 0, 3, 4, 8, 0, 5),
		rope("halves", kernel.Halves, 3, 4, 8, 0, 5),
		rope("partly", 0, 2, 3, 10, 4, 77), rope("halves partly", kernel.Halves, 2, 3, 10, 6, 77),
		rope("far", 0, 2, 2, 64, 0, 100_000),
		lookup("one", 1, 1, 1, []int{0}), lookup("several", 5, 3, 4, []int{4, 0, 4, 1}),
		lookup("outside", 5, 2, 4, []int{5, -1, math.MinInt32, 2}),
		kv("empty", 1, 1, 1, 0), kv("middle", 2, 3, 7, 4), kv("end", 2, 3, 7, 5),
	}
	for _, s := range [][6]int{ // Each shape is tokens, heads, head dimension, KV heads, position and KV cache rows.
		{1, 1, 1, 1, 0, 1}, {1, 8, 8, 4, 0, 1}, {1, 8, 8, 4, 30, 40}, {5, 4, 16, 4, 3, 8}, {3, 6, 5, 2, 400, 403},
		{2, 2, 33, 1, 900, 1000},
	} {
		all = append(all, attention(fmt.Sprint(s), kernel.Causal, s, scoring{}),
			attention(fmt.Sprint(s, " scaled"), kernel.Causal, s, scoring{scale: 0.3}),
			attention(fmt.Sprint(s, " window"), kernel.Causal, s, scoring{window: 6}), attention(fmt.Sprint(s, " cap"),
				kernel.Causal, s, scoring{limit: 1.5}))
		all = append(all, paged(attention(fmt.Sprint(s), kernel.Causal, s, scoring{})),
			paged(attention(fmt.Sprint(s, " window"), kernel.Causal, s, scoring{window: 21})))
		s[4] = 0
		all = append(all, attention(fmt.Sprint(s, " all"), 0, s, scoring{}))
	}
	return all
}

func rope(name string, flags uint16, m, heads, dim, rotated, pos int) testCase {
	c := kernel.Command{
		Op: kernel.RoPE, Flags: flags, M: uint32(m), N: uint32(heads), K: uint32(dim), L: uint32(rotated),
		Params: [10]uint32{kernel.RoPEPosition: uint32(pos)},
	}
	if rotated == 0 {
		rotated = dim
	}
	a, freq := numbers(31, m*heads*dim), make([]float64, rotated/2)
	for i := range freq {
		freq[i] = float64(float32(math.Pow(10000, -2*float64(i)/float64(rotated))))
	}
	tr := testCase{name: name, c: c, in: [4][]uint32{make([]uint32, len(a)), words(a), words(freq)}}
	for _, v := range a {
		tr.want = append(tr.want, approx{v, 0})
	}
	for h := range m * heads {
		for p, f := range freq {
			x, y := h*dim+2*p, h*dim+2*p+1
			if flags&kernel.Halves != 0 {
				x, y = h*dim+p, h*dim+p+rotated/2
			}
			sin, cos := math.Sincos(float64(pos+h/heads) * f)
			size := math.Abs(a[x]) + math.Abs(a[y])
			tr.want[x] = approx{a[x]*cos - a[y]*sin, size}
			tr.want[y] = approx{a[x]*sin + a[y]*cos, size}
		}
	}
	return tr
}

func lookup(name string, table, n, m int, ids []int) testCase {
	c := kernel.Command{
		Op: kernel.GetRows, M: uint32(m), N: uint32(n), K: uint32(table), B: kernel.Operand{Type: kernel.I32},
	}
	a := words(special(41, table*n))
	tr := testCase{name: name, c: c, in: [4][]uint32{make([]uint32, m*n), a, indices(ids)}}
	for _, id := range ids {
		for j := range n {
			v := uint32(0x7fc00000)
			if id >= 0 && id < table {
				v = a[id*n+j]
			}
			tr.bits[0] = append(tr.bits[0], v)
		}
	}
	return tr
}

func kv(name string, m, n, capacity, at int) testCase {
	c := kernel.Command{
		Op: kernel.KVAppend, M: uint32(m), N: uint32(n), K: uint32(capacity), Params: [10]uint32{kernel.KVRow: uint32(at)},
	}
	keys, values := words(numbers(51, capacity*n)), words(numbers(52, capacity*n))
	k, v := words(special(53, m*n)), words(numbers(54, m*n))
	tr := testCase{name: name, c: c, in: [4][]uint32{keys, k, v, values}}
	tr.bits[0], tr.bits[3] = append([]uint32{}, keys...), append([]uint32{}, values...)
	copy(tr.bits[0][at*n:], k)
	copy(tr.bits[3][at*n:], v)
	return tr
}

// scoring holds the optional Params of attention.
type scoring struct {
	scale, limit float64
	window       int
	sinks        []float64
}

func attention(name string, flags uint16, s [6]int, how scoring) testCase {
	n := s[5] * s[3] * s[2]
	return attentionOver(name, flags, s, how, numbers(62, n), numbers(63, n))
}

func attentionOver(name string, flags uint16, s [6]int, how scoring, keys, values []float64) testCase {
	scale := how.scale
	m, heads, dim, kvHeads, pos, rows := s[0], s[1], s[2], s[3], s[4], s[5]
	c := kernel.Command{
		Op: kernel.Attention, Flags: flags, M: uint32(m), N: uint32(heads), K: uint32(dim), L: uint32(kvHeads),
	}
	c.Params = [10]uint32{
		kernel.AttentionPosition: uint32(pos), kernel.AttentionRows: uint32(rows), kernel.AttentionScale: f32(scale),
		kernel.AttentionWindow: uint32(how.window), kernel.AttentionSoftCap: f32(how.limit),
	}
	if scale == 0 {
		scale = 1 / math.Sqrt(float64(dim))
	}
	q, width := numbers(61, m*heads*dim), kvHeads*dim
	tr := testCase{name: name, c: c, in: [4][]uint32{make([]uint32, len(q)), words(q), words(keys), words(values)}}
	for h := range m * heads {
		seen := rows
		if flags&kernel.Causal != 0 {
			seen = pos + h/heads + 1
		}
		at, score := h%heads/(heads/kvHeads)*dim, make([]float64, seen)
		for t := range seen {
			for d := range dim {
				score[t] += scale * q[h*dim+d] * keys[t*width+at+d]
			}
			if how.limit != 0 {
				score[t] = how.limit * math.Tanh(score[t]/how.limit)
			}
			if how.window != 0 && t < seen-how.window {
				score[t] = math.Inf(-1)
			}
		}
		if how.sinks != nil {
			score = append(score, how.sinks[h%heads])
		}
		for d := range dim {
			sum, size := 0.0, 0.0
			for t, p := range referenceSoftmax(score)[:seen] {
				sum, size = sum+p*values[t*width+at+d], size+4*p*math.Abs(values[t*width+at+d])
			}
			tr.want = append(tr.want, approx{sum, size})
		}
	}
	return tr
}

// paged converts an attention test case to a paged KV cache, with the pages in reverse order.
func paged(tr testCase) testCase {
	size, n := kernel.PageRows*int(tr.c.L*tr.c.K), int(tr.c.Params[kernel.AttentionRows]+kernel.PageRows-1)/kernel.PageRows
	pool, table := make([]uint32, 2*n*size), make([]int, n)
	for i := range table {
		table[i] = n - 1 - i
		copy(pool[2*table[i]*size:][:size], tr.in[2][i*size:])
		copy(pool[(2*table[i]+1)*size:][:size], tr.in[3][i*size:])
	}
	table[0] = -1 // an out-of-range page number selects the last page
	tr.c.Op, tr.c.C.Type, tr.c.Params[kernel.AttentionPages], tr.in[2], tr.in[3] = kernel.AttentionPaged, kernel.I32,
		uint32(n), pool, indices(table)
	return tr
}

// rotaryCases returns cases for the Rotary kernel, which applies RoPE from tables of cosines and sines.
func rotaryCases() (all []testCase) {
	for _, s := range [][4]uint32{{1, 1, 1, 2}, {2, 3, 5, 134}} {
		positions, heads, width := int(s[1]), int(s[2]), int(s[3])
		a, tables := numbers(231, int(s[0])*positions*heads*width), numbers(232, 2*positions*width)
		tr := testCase{name: fmt.Sprint(s), c: kernel.Command{Op: kernel.Rotary, M: s[0], N: s[1], K: s[2], L: s[3]},
			in: [4][]uint32{make([]uint32, len(a)), words(a), words(tables)}}
		for i, x := range a {
			d, position := i%width, i/width/heads%positions
			own := x * tables[position*width+d]
			other := a[i-d+(d+width/2)%width] * tables[(positions+position)*width+d]
			tr.want = append(tr.want, approx{own + other, math.Abs(own) + math.Abs(other)})
		}
		all = append(all, tr)
	}
	return all
}
