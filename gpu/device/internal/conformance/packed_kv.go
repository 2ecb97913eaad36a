package conformance

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

func packedCases() (all []testCase) {
	for _, t := range []kernel.DType{kernel.F16, kernel.Q80} {
		all = append(all, kvPack(t, 1, 1, 32, 15), kvPack(t, 16, 2, 96, 0), kvPack(t, 3, 3, 64, 6))
		for _, s := range [][6]int{ // The shapes are as in sequences.
			{1, 1, 32, 1, 0, 1}, {1, 6, 64, 2, 30, 40}, {19, 3, 32, 1, 0, 19}, {5, 2, 32, 2, 765, 800},
		} {
			all = append(all, packedAttention(t, kernel.Causal, s, scoring{}),
				packedAttention(t, kernel.Causal, s, scoring{window: 6, scale: 0.3}),
				packedAttention(t, kernel.Causal, s, scoring{window: 390, limit: 1.5}))
		}
		all = append(all, packedAttention(t, 0, [6]int{2, 2, 32, 1, 0, 50}, scoring{}))
	}
	return all
}

// packedCommands returns commands for RunExact that use every number of queries of the CPU's microkernels, and both of
// its ways to divide the work.
func packedCommands() (all []kernel.Command) {
	for _, t := range []kernel.DType{kernel.F16, kernel.Q80} {
		windowed := selftest.PackedAttention(t, 9, 2, 1, 32, 390)
		windowed.Params[kernel.AttentionWindow], windowed.Params[kernel.AttentionSoftCap] = 5, f32(2)
		all = append(all, windowed, selftest.PackedAttention(t, 1, 5, 1, 96, 401),
			selftest.PackedAttention(t, 2, 12, 12, 32, 35))
	}
	// The tokens' windows start on both sides of a chunk's edge, and the last rows are not used.
	late := selftest.PackedAttention(kernel.F16, 4, 1, 1, 16, 1155)
	late.Params[kernel.AttentionRows], late.Params[kernel.AttentionWindow] = 1600, 386
	return append(all, late, selftest.PackedAttention(kernel.F16, 1, 1, 1, 16, 3500))
}

// packRow stores a row of keys or values in a page, and replaces them by the numbers that the page then holds.
func packRow(page []byte, t kernel.DType, dim, r int, isValues bool, row []float64) {
	size := kernel.PackedBlock(t, dim)
	putHalf := func(b []byte, v float32) float32 {
		binary.LittleEndian.PutUint16(b, kernel.ToHalf(v))
		return kernel.Half(b)
	}
	var scale float32
	for i, v := range row {
		block, d := page[i/dim*size:], i%dim
		at := 16*d + r
		if isValues {
			block, at = block[len(row)/dim*size:], 256*(d/16)+16*r+d%16
		}
		if t == kernel.F16 {
			row[i] = float64(putHalf(block[2*at:], float32(v)))
			continue
		}
		if d%32 == 0 {
			largest := 0.0
			for _, w := range row[i:][:32] {
				largest = max(largest, math.Abs(w)+0*w)
			}
			scale = putHalf(block[16*dim+2*(16*(d/32)+r):], float32(largest)/127)
		}
		q := 0.0
		if scale > 0 {
			q = max(min(math.RoundToEven(float64(float32(v)/scale)), 127), -127)
		}
		block[at], row[i] = byte(int8(q)), float64(scale)*q
	}
}

func wordsOfBytes(b []byte) []uint32 {
	w := make([]uint32, len(b)/4)
	binary.Decode(b, binary.LittleEndian, w)
	return w
}

func kvPack(t kernel.DType, m, heads, dim, at int) testCase {
	c := kernel.Command{
		Op: kernel.KVPack, M: uint32(m), K: uint32(dim), L: uint32(heads), Dst: kernel.Operand{Type: t},
		Params: [10]uint32{kernel.KVRow: uint32(at)},
	}
	width, page := heads*dim, bytes.Repeat([]byte{0xa5}, 2*heads*kernel.PackedBlock(t, dim))
	k, v := special(71, m*width), numbers(72, m*width)
	v[0], v[1] = 1e9, 0x1.8p-24
	tr := testCase{name: fmt.Sprint(t.Format().Name, " ", m), c: c}
	tr.in = [4][]uint32{wordsOfBytes(page), words(k), words(v)}
	for i := range m {
		packRow(page, t, dim, at+i, false, k[i*width:][:width])
		packRow(page, t, dim, at+i, true, v[i*width:][:width])
	}
	tr.bits[0] = wordsOfBytes(page)
	return tr
}

// packedAttention returns a case whose pages are in reverse order, and hold NaN in every row that no token sees.
func packedAttention(t kernel.DType, flags uint16, s [6]int, how scoring) testCase {
	dim, width, rows, first := s[2], s[2]*s[3], s[5], 0
	if flags&kernel.Causal != 0 {
		rows = s[4] + s[0]
	}
	if how.window != 0 {
		first = max(0, s[4]+1-how.window)
	}
	n, size := (s[5]+kernel.PageRows-1)/kernel.PageRows, 2*s[3]*kernel.PackedBlock(t, dim)
	pages, table := bytes.Repeat([]byte{0xff}, n*size), make([]int, n)
	keys, values := numbers(62, s[5]*width), numbers(63, s[5]*width)
	for i := range table {
		table[i] = n - 1 - i
	}
	for r := first; r < rows; r++ {
		page := pages[table[r/kernel.PageRows]*size:]
		packRow(page, t, dim, r%kernel.PageRows, false, keys[r*width:][:width])
		packRow(page, t, dim, r%kernel.PageRows, true, values[r*width:][:width])
	}
	table[0] = -1 // An out-of-range page number selects the last page.
	tr := attentionOver(fmt.Sprint(t.Format().Name, " ", s, how), flags, s, how, keys, values)
	tr.c.Op, tr.c.B.Type, tr.c.C.Type = kernel.AttentionPacked, t, kernel.I32
	tr.c.Params[kernel.AttentionPages] = uint32(n)
	tr.in[2], tr.in[3] = wordsOfBytes(pages), indices(table)
	return tr
}
