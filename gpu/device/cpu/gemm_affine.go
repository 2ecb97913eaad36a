package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// The microkernels of GemmAffine compute affineRows rows at a time. A task quantizes up to affineTaskRows rows, and
// takes affineColumns columns of the weights at a time, which stay in the cache for all of them.
const affineRows, affineTaskRows, affineColumns = 4, 64, 4 * kernel.PanelColumns

// An affineBlock holds the quantized rows of one task.
type affineBlock struct {
	rows, k int
	scale   float32
	zero    int32
	q       []byte                // is padded to a multiple of affineRows rows
	totals  [affineTaskRows]int32 // of each row's integers minus the zero point
	sums    []int32               // affineColumns for each row of q
}

func (o *call) gemmAffine() {
	m, n := int(o.c.M), int(o.c.N)
	g := grid{rowBlocks: ceilDiv(m, affineTaskRows)}
	g.height = ceilDiv(ceilDiv(m, g.rowBlocks), affineRows) * affineRows
	g.width = ceilDiv(ceilDiv(n, ceilDiv(o.threads, g.rowBlocks)), affineColumns) * affineColumns
	g.colBlocks = ceilDiv(n, g.width)
	o.grid = g
	o.forBlocks(g.rowBlocks*g.colBlocks, (*call).affineTask)
}

func (o *call) affineTask(i int) {
	g, n, k := &o.grid, int(o.c.N), int(o.c.K)
	r0, c0 := i/g.colBlocks*g.height, i%g.colBlocks*g.width
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a, s.sums = grow(s.a, g.height*k/4), grow(s.sums, g.height*affineColumns)
	b := affineBlock{rows: min(g.height, int(o.c.M)-r0), k: k, q: asBytes(bitsOf(s.a)), sums: ints(bitsOf(s.sums)),
		scale: floats(o.d)[4*n], zero: toByte(floats(o.d)[4*n+1])}
	for r := range b.rows {
		a, q := frow(o.a, r0+r, k), b.q[r*k:]
		done, total := o.quantizeAffineSIMD(q, a, b.scale, b.zero)
		for j := done; j < k; j++ {
			v := toByte(float32(math.RoundToEven(float64(a[j]/b.scale))) + float32(b.zero))
			q[j], total = byte(v), total+v
		}
		b.totals[r] = total - int32(k)*b.zero
	}
	for j := c0; j < min(n, c0+g.width) && !stopped(o.stop); j += affineColumns {
		columns := min(affineColumns, n-j)
		if weights := o.b[j*k/4:][:columns*k/4]; !o.affineColumnsSIMD(&b, weights, r0, j) {
			o.multiplyUnpacked(&b, weights, s)
			o.dequantizeSums(&b, r0, j, columns)
		}
	}
}

func toByte(v float32) int32 { return int32(integer(float64(v), 0, math.MaxUint8)) }

// multiplyUnpacked sets b.sums with the kernels of GemmI8, for which it unpacks the weights and makes the rows signed.
func (o *call) multiplyUnpacked(b *affineBlock, weights []uint32, s *scratch) {
	const width = kernel.PanelColumns
	words, columns := b.k/4, len(weights)/(b.k/4)
	s.b = grow(s.b, len(weights)+words)
	unpacked, signed := bitsOf(s.b[words:]), asBytes(bitsOf(s.b[:words]))
	for j := range columns {
		for e := range words {
			unpacked[j*words+e] = weights[(j/width*words+e)*width+j%width]
		}
	}
	for e := range signed {
		signed[e] = 1
	}
	var columnSums [affineColumns]int32
	o.intDots(columnSums[:columns], signed, asBytes(unpacked))
	for r := range b.rows {
		for e, v := range b.q[r*b.k:][:b.k] {
			signed[e] = v - 128
		}
		sums := b.sums[r*affineColumns:][:columns]
		o.intDots(sums, signed, asBytes(unpacked))
		for j := range sums {
			sums[j] += 128 * columnSums[j]
		}
	}
}

func (o *call) dequantizeSums(b *affineBlock, r0, c0, columns int) {
	n, table := int(o.c.N), o.d[c0:]
	for r := range b.rows {
		dst := frow(o.dst, r0+r, n)[c0:]
		for j, sum := range b.sums[r*affineColumns:][:columns] {
			sum -= b.totals[r]*int32(table[2*n+j]) + b.zero*int32(table[3*n+j])
			dst[j] = canon(float32(float32(sum)*float32(b.scale*floats(table)[j])) + floats(table)[n+j])
		}
	}
}
