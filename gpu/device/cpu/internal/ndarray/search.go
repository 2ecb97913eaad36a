package ndarray

import "idlemesh/gpu/kernel"

func (r *Runner) search() {
	[...]func(*Runner){
		kernel.F32: searchAs[float32], kernel.F64: searchAs[float64], kernel.I32: searchAs[int32],
		kernel.U32: searchAs[uint32], kernel.I64: searchAs[int64], kernel.U64: searchAs[uint64],
	}[r.c.A.Type](r)
}

func searchAs[T number](r *Runner) {
	_, n, _, l := r.sizes()
	t := sortedTable[T]{elements: as[T](r.a)[:l], countsEqual: r.c.Flags&kernel.AfterEqual != 0}
	if n >= l && t.ascends() {
		t.scale = float64(l-1) / (float64(t.elements[l-1]) - float64(t.elements[0]))
	}
	r.inRanges(n, 16, func(_ *worker, lo, hi int) { t.find(as[int32](r.dst)[lo:hi], as[T](r.b)[lo:hi]) })
}

type sortedTable[T number] struct {
	elements    []T
	countsEqual bool
	// scale turns a distance from the first element into a position. It is zero unless the elements ascend strictly.
	scale float64
}

func (t *sortedTable[T]) ascends() bool {
	for i := 1; i < len(t.elements); i++ {
		if !(t.elements[i-1] < t.elements[i]) {
			return false
		}
	}
	return len(t.elements) > 1
}

// find first tries interpolation, which is right for evenly spaced elements, such as the edges of most histograms.
func (t *sortedTable[T]) find(positions []int32, values []T) {
	elements, scale := t.elements, t.scale
	first, last := float64(elements[0]), float64(len(elements)-1)
	for i, x := range values {
		if guess := (float64(x) - first) * scale; guess > 0 && guess < last {
			if below := int(guess); elements[below] < x && x < elements[below+1] {
				positions[i] = int32(below + 1)
				continue
			}
		}
		positions[i] = int32(t.bisect(x))
	}
}

// bisect has no branch that depends on the order of two numbers, because those are unpredictable.
func (t *sortedTable[T]) bisect(x T) (position int) {
	for rest := len(t.elements); rest > 0; rest >>= 1 {
		step := rest - rest>>1
		var counts int
		probe := t.elements[position+step-1]
		switch {
		case x != x:
			counts = oneIf(t.countsEqual || probe == probe)
		case t.countsEqual:
			counts = oneIf(probe <= x)
		default:
			counts = oneIf(probe < x)
		}
		position += step & -counts
	}
	return position
}

func oneIf(holds bool) int {
	if holds {
		return 1
	}
	return 0
}
