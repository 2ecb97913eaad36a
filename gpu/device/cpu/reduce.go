package cpu

import "idlemesh/gpu/kernel"

// reducedColumns returns the number of columns of n rows that a block reduces together. Their partial sums fit in the
// L1 cache.
func reducedColumns(n int) int { return pick(n > lanes, 256, 1024) }

func (o *call) reduce() {
	m, n, k := int(o.c.M), int(o.c.N), int(o.c.K)
	f, width := o.c.Params[kernel.ReduceFunction], reducedColumns(n)
	switch {
	case f == kernel.ReduceSquares:
	case k >= 8, k > 1 && n >= shortRow && isSum(f):
		o.forRows(m*ceilDiv(k, width), n*min(k, width), (*call).reduceColumns)
		return
	case k == 1 && n < shortRow && m >= lanes:
		o.forRows(ceilDiv(m, width), 2*n*width, (*call).reduceShortRows)
		return
	}
	o.forRows(m*k, n, (*call).reduceOne)
}

// reduceOne computes output i.
func (o *call) reduceOne(i int) {
	n, k := int(o.c.N), int(o.c.K)
	a := floats(o.a)[i/k*n*k+i%k:]
	if k == 1 {
		floats(o.dst)[i] = canon(o.reduceRow(a[:n]))
	} else {
		floats(o.dst)[i] = canon(reduceStrided(o.c.Params[kernel.ReduceFunction], a, n, k))
	}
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

func isSum(f kernel.Function) bool { return f == kernel.ReduceSum || f == kernel.ReduceMean }

// reduceColumns computes block i of adjacent outputs.
func (o *call) reduceColumns(i int) {
	n, k := int(o.c.N), int(o.c.K)
	width := reducedColumns(n)
	blocks := ceilDiv(k, width)
	outer, first := i/blocks, i%blocks*width
	o.foldRows(floats(o.dst)[outer*k+first:][:min(width, k-first)], floats(o.a)[outer*n*k+first:], n, k)
}

// reduceShortRows computes block i of adjacent outputs, whose rows it first turns into columns.
func (o *call) reduceShortRows(i int) {
	n := int(o.c.N)
	first := i * reducedColumns(n)
	count := min(reducedColumns(n), int(o.c.M)-first)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.a = grow(s.a, n*count)
	o.transposeMatrix(s.a, count, floats(o.a)[first*n:], n, count, n)
	o.foldRows(floats(o.dst)[first:][:count], s.a, n, count)
}

// foldRows reduces n rows that are k apart, with one vector operation for each.
func (o *call) foldRows(dst, a []float32, n, k int) {
	f := o.c.Params[kernel.ReduceFunction]
	if isSum(f) {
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
	// A lane starts as its first row instead of +0, and an empty one is left out. That can only turn a sum of +0 into
	// -0, which the last addition undoes.
	var sums [lanes][]float32
	used := min(n, lanes)
	for j := range used {
		sums[j] = a[j*stride:][:width]
	}
	add := func(lane int, terms []float32) {
		sum := s.a[lane*width:][:width]
		o.add(sum, sums[lane], terms)
		sums[lane] = sum
	}
	for j := used; j < n; {
		if j >= 2*lanes && j+lanes <= n && stride == width { // The rows of all lanes are adjacent, as their sums are.
			o.add(s.a, s.a, a[j*stride:][:lanes*width])
			j += lanes
		} else {
			add(j%lanes, a[j*stride:][:width])
			j++
		}
	}
	for half := lanes / 2; half > 0; half /= 2 {
		for lane := range min(half, used-half) {
			add(lane, sums[lane+half])
		}
	}
	o.combineWith(kernel.Plus, dst, sums[0], 0)
	if divisor != 1 {
		o.combineWith(kernel.Over, dst, dst, divisor)
	}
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
