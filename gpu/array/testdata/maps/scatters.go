package maps

import (
	"math"

	"idlemesh/gpu/array"
)

type particle struct {
	x     float32
	id    int16
	alive bool
	mass  float64
}

//idlemesh:kernel
func move(p *particle, dt float32) {
	p.x += dt
	p.alive = p.id%2 == 0
}

//idlemesh:kernel
func spawn(i int16) particle { return particle{x: float32(i) / 2, id: -i, mass: 0.1} }

//idlemesh:kernel
func bump(small *uint8, row *[3]float32, k int32) int32 {
	*small++
	row[k] *= 10
	return -k
}

//idlemesh:kernel
func deposit(x float64, cell int, singles array.FloatSums[float32], doubles array.FloatSums[float64]) {
	singles.Add(cell, float32(x))
	doubles.Add(cell, x)
}

//idlemesh:kernel
func divisors(n int16, found array.List[particle], primes array.List[uint8], count array.Sums) {
	for d := int16(2); d < n; d++ {
		if n%d == 0 {
			found.Append(particle{float32(d), -n, d == 2, float64(n) / 10})
			count.Add(0, 1)
		}
	}
	if n == 2 || n == 3 || n == 5 || n == 7 {
		primes.Append(uint8(n))
	}
}

func reportScatters(show func(...any), showAll func([]*array.Array, error)) {
	first := array.Map(spawn, array.Iota(3))
	moved := array.Map(move, array.Map(move, first, 1), array.FromSlice([]float32{10, 20}, 2, 1))
	show(first.Structs[particle]())
	show(moved.Shape(), moved.Field[particle]("x"), moved.Field[particle]("alive"), moved.Field[particle]("mass"))
	show(array.Map(move, array.FromStructs([]particle{{id: 4}}), 1).Structs[particle]())
	show(array.FromStructs([]point{{1, 2}}).Field[point]("y"), array.Map(move, particle{}, []float32{1, 2}).Dim(0))
	showAll(array.MapAll(bump, []uint8{1, 255}, array.Ones(3), array.Iota(2)))

	terms := []float64{1e30, 1, -1e30, 0x1p24, 1, 1e-30, 3e38, 3e38, math.Inf(-1), 5, math.NaN(), -5e-324, -0x1p-149}
	singles, doubles := array.NewFloatSums[float32](7), array.NewFloatSums[float64](7)
	done := array.Map(deposit, terms, []int{0, 0, 0, 1, 1, 1, 2, 2, 3, 3, 4, 5, 5}, singles, doubles)
	singles.Add(6, -0.25)
	show(done.Err(), singles.Array(), doubles.Array())

	found, primes, count := array.NewList[particle](), array.NewList[uint8](), array.NewSums(1)
	show(primes.Array().Shape(), found.Array().Shape())
	for _, n := range []int{9, 3, 1} {
		array.Map(divisors, array.Iota(n), found, primes, count)
		primes.Append(0)
	}
	show(found.Array().Structs[particle]())
	show(primes.Array(), count.Int64s())
}
