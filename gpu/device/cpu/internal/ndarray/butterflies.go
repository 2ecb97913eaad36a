package ndarray

import (
	"math"
	"unsafe"

	"idlemesh/gpu/device/cpu/internal/fma32"
)

// This file defines the arithmetic of a transform in plain Go.

type complexOf[T float] struct{ re, im T }

func (x complexOf[T]) plus(y complexOf[T]) complexOf[T] {
	return complexOf[T]{x.re + y.re, x.im + y.im}
}

func (x complexOf[T]) minus(y complexOf[T]) complexOf[T] {
	return complexOf[T]{x.re - y.re, x.im - y.im}
}

func (x complexOf[T]) timesI() complexOf[T] { return complexOf[T]{-x.im, x.re} }

func (x complexOf[T]) times(y complexOf[T]) complexOf[T] {
	return complexOf[T]{fused(x.re, y.re, -T(x.im*y.im)), fused(x.re, y.im, T(x.im*y.re))}
}

// plusScaled returns x + factor·y in fused steps.
func (x complexOf[T]) plusScaled(factor T, y complexOf[T]) complexOf[T] {
	return complexOf[T]{fused(factor, y.re, x.re), fused(factor, y.im, x.im)}
}

// fused returns x·y + z with one rounding.
func fused[T float](x, y, z T) T {
	if sizeOf[T]() == 8 {
		return T(math.FMA(float64(x), float64(y), float64(z)))
	}
	return T(fma32.FMA(float32(x), float32(y), float32(z)))
}

// A lane reaches one transform of a tile.
type lane[T float] struct{ start unsafe.Pointer }

func laneOf[T float](tile *byte, i int) lane[T] {
	return lane[T]{unsafe.Add(unsafe.Pointer(tile), i*sizeOf[T]())}
}

func (l lane[T]) part(i int) *T { return (*T)(unsafe.Add(l.start, i*cacheLine)) }

func (l lane[T]) get(i int) complexOf[T] { return complexOf[T]{*l.part(2 * i), *l.part(2*i + 1)} }

func (l lane[T]) set(i int, x complexOf[T]) { *l.part(2 * i), *l.part(2*i + 1) = x.re, x.im }

func rotate[T float](n int, tile, roots *byte) {
	for i := range cacheLine / sizeOf[T]() {
		x, y := laneOf[T](tile, i), laneOf[T](roots, i)
		for j := range n {
			x.set(j, x.get(j).times(y.get(j)))
		}
	}
}

func pass[T float](radix, m, s int, from, to, table *byte) {
	roots := unsafe.Slice((*complexOf[T])(unsafe.Pointer(table)), radix+m*(radix-1))
	for i := range cacheLine / sizeOf[T]() {
		x, y := laneOf[T](from, i), laneOf[T](to, i)
		for p := range m {
			for q := range s {
				var v [5]complexOf[T]
				for k := range radix {
					v[k] = x.get(q + s*(p+k*m))
				}
				butterfly(&v, roots[:radix])
				y.set(q+s*radix*p, v[0])
				for j := 1; j < radix; j++ {
					y.set(q+s*(radix*p+j), v[j].times(roots[radix+p*(radix-1)+j-1]))
				}
			}
		}
	}
}

// butterfly transforms as many elements as there are roots.
func butterfly[T float](v *[5]complexOf[T], roots []complexOf[T]) {
	x, radix := *v, len(roots)
	t, u := x[1].plus(x[radix-1]), x[1].minus(x[radix-1])
	switch radix {
	case 2:
		v[0], v[1] = x[0].plus(x[1]), x[0].minus(x[1])
		return
	case 4:
		sum, difference := x[0].plus(x[2]), x[0].minus(x[2])
		v[0], v[2] = sum.plus(t), sum.minus(t)
		v[1], v[3] = difference.minus(u.timesI()), difference.plus(u.timesI())
		return
	}
	v[0] = x[0].plus(t)
	if radix == 5 {
		v[0] = v[0].plus(x[2].plus(x[3]))
	}
	for j := 1; 2*j < radix; j++ {
		a, b := x[0].plusScaled(roots[j].re, t), complexOf[T]{T(roots[j].im * u.re), T(roots[j].im * u.im)}
		if radix == 5 {
			a, b = a.plusScaled(roots[2*j].re, x[2].plus(x[3])), b.plusScaled(roots[2*j].im, x[2].minus(x[3]))
		}
		v[j], v[radix-j] = a.plus(b.timesI()), a.minus(b.timesI())
	}
}
