package cpu

import "idlemesh/gpu/kernel"

// reducedColumns is the number of columns that a block reduces together. Their partial sums fit in the L1 cache.
const reducedColumns = 256

func (o *call) reduce() {
	m, n, k := int(o.c.M), int(o.c.N), int(o.c.K)
	if k >= 8 && o.c.Params[kernel.ReduceFunction] != kernel.ReduceSquares {
		o.forRows(m*ceilDiv(k, reducedColumns), n*min(k, reducedColumns), (*call).reduceColumns)
		return
	}
	o.forRows(m*k, n, func(o *call, i int) {
		n, k := int(o.c.N), int(o.c.K)
		a := floats(o.a)[i/k*n*k+i%k:]
		if k == 1 {
			floats(o.dst)[i] = canon(o.reduceRow(a[:n]))
		} else {
			floats(o.dst)[i] = canon(reduceStrided(o.c.Params[kernel.ReduceFunction], a, n, k))
		}
	})
}

func (o *call) reduceRow(a []float32) float32 {
	switch o.c.Params[kernel.ReduceFunction] {
	case kernel.ReduceSum:
		return o.laneSum(a)
	case kernel.ReduceMean:
		return o.laneSum(a) / float32(len(a))
	case kernel.ReduceSquares:
		return o.dot(a, a)
	case kernel.ReduceMax:
		if m := o.maxOrNaN(a); m != 0 { // The sign of a zero depends on the order.
			return m
		}
	case kernel.ReduceMin:
		if m := o.minOrNaN(a); m != 0 {
			return m
		}
	}
	return reduceStrided(o.c.Params[kernel.ReduceFunction], a, len(a), 1)
}

// reduceColumns computes block i of adjacent outputs, with one vector operation for each row.
func (o *call) reduceColumns(i int) {
	n, k := int(o.c.N), int(o.c.K)
	blocks := ceilDiv(k, reducedColumns)
	outer, first := i/blocks, i%blocks*reducedColumns
	dst, a := floats(o.dst)[outer*k+first:][:min(reducedColumns, k-first)], floats(o.a)[outer*n*k+first:]
	f := o.c.Params[kernel.ReduceFunction]
	if f == kernel.ReduceSum || f == kernel.ReduceMean {
		o.sumColumns(dst, a, n, k, float32(pick(f == kernel.ReduceMean, n, 1)))
		return
	}
	join := [...]kernel.Function{
		kernel.ReduceMax: kernel.Most, kernel.ReduceMin: kernel.Least, kernel.ReduceProduct: kernel.Times,
	}[f]
	o.combineWith(kernel.Times, dst, a, 1)
	for j := 1; j < n; j++ {
		o.combine(join, dst, dst, a[j*k:], 1, 1)
	}
}

// sumColumns sets dst to the lane sums over n rows that are stride apart, divided by the divisor.
func (o *call) sumColumns(dst, a []float32, n, stride int, divisor float32) {
	s, width := o.getScratch(), len(dst)
	defer o.scratch.Put(s)
	s.a = grow(s.a, lanes*width)
	clear(s.a)
	for j := range n {
		lane := s.a[j%lanes*width:][:width]
		o.add(lane, lane, a[j*stride:][:width])
	}
	for half := lanes / 2 * width; half >= width; half /= 2 {
		o.add(s.a[:half], s.a[:half], s.a[half:2*half])
	}
	o.combineWith(kernel.Over, dst, s.a, divisor)
}

// reduceStrided reduces n elements that are stride apart.
func reduceStrided(f kernel.Function, a []float32, n, stride int) float32 {
	var s [lanes]float32
	extreme, product := a[0], float32(1)
	for j := range n {
		v := a[j*stride]
		switch f {
		case kernel.ReduceSum, kernel.ReduceMean:
			s[j%lanes] += v
		case kernel.ReduceSquares:
			s[j%lanes] = fma(v, v, s[j%lanes])
		case kernel.ReduceMax:
			extreme = larger(extreme, v)
		case kernel.ReduceMin:
			extreme = smaller(extreme, v)
		default:
			product = float32(product * v)
		}
	}
	switch f {
	case kernel.ReduceSum, kernel.ReduceSquares:
		return fold(&s)
	case kernel.ReduceMean:
		return fold(&s) / float32(n)
	case kernel.ReduceProduct:
		return product
	}
	return extreme
}
