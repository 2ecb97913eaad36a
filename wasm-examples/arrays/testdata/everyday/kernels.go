package main

import (
	"math"

	"idlemesh/gpu/array"
)

func mandelbrot() *array.Array {
	const n = 768
	return array.Map(escape, array.Linspace(-2, 1, n), array.Linspace(-1.5, 1.5, n).At(":, None"))
}

//idlemesh:kernel
func escape(re, im float32) (count int32) {
	for x, y := float32(0), float32(0); count < 100 && x*x+y*y < 4; count++ {
		x, y = x*x-y*y+re, 2*x*y+im
	}
	return count
}

// smithWaterman returns the score of the best local alignment, with 2 for a match and -1 for a mismatch or a gap.
func smithWaterman() *array.Array {
	const strip = 500 // rows, which stay within the fuel of one item
	a, b, row := load("seqa"), load("seqb"), array.Full(0, maxLen)
	for start := 0; start < a.Size(); start += strip {
		row = array.Map(align, a.Slice(0, start, start+strip), b, row)
	}
	return row.At(0)
}

const maxLen = 4096

// align continues an alignment. Its row holds the best score so far, followed by the last row of scores.
//
//idlemesh:kernel
func align(a, b, previous []int32) (row [maxLen]int32) {
	copy(row[:], previous)
	best := row[0]
	for _, x := range a {
		var diagonal, left int32
		for j, y := range b {
			score := diagonal - 1
			if x == y {
				score += 3
			}
			diagonal = row[j+1]
			left = max(score, diagonal-1, left-1, 0)
			row[j+1], best = left, max(best, left)
		}
	}
	row[0] = best
	return row
}

const (
	box, timeStep = 17.6, 0.004
	cells         = 7 // along each side of the box
)

// lennardJones returns the velocities of atoms after ten steps, for each of which it sorts them into cells.
func lennardJones() *array.Array {
	x, v := load("pos"), load("vel")
	for range 10 {
		cell := x.Mul(cells/box).AsType(array.Int32).Clip(0, cells-1)
		id := cell.Mul(array.FromSlice([]int{cells * cells, cells, 1})).Sum(1)
		ends := id.Bincount(cells*cells*cells).CumSum(0).Pad(0, 1, 0)
		v = v.Add(array.Map(force, x, cell, x.At(id.ArgSort(0)), ends).Mul(timeStep))
		x = x.Add(v.Mul(timeStep)).Mod(box)
	}
	return v
}

//idlemesh:kernel
func force(atom [3]float32, cell [3]int32, sorted [][3]float32, ends []int32) (total [3]float32) {
	for k := range int32(27) {
		id := ((cell[0]+k/9+6)%cells*cells+(cell[1]+k/3%3+6)%cells)*cells + (cell[2]+k%3+6)%cells
		for _, other := range sorted[ends[id]:ends[id+1]] {
			x, y, z := nearest(atom[0]-other[0]), nearest(atom[1]-other[1]), nearest(atom[2]-other[2])
			if squared := x*x + y*y + z*z; squared > 0 && squared < 6.25 {
				inverse := 1 / squared
				sixth := inverse * inverse * inverse
				size := inverse * sixth * (48*sixth - 24)
				total = [3]float32{total[0] + x*size, total[1] + y*size, total[2] + z*size}
			}
		}
	}
	return total
}

// nearest returns the distance to the nearest periodic image.
func nearest(d float32) float32 { return d - float32(math.Floor(float64(d*(1/box)+0.5)))*box }

// lorenzEnsemble integrates 4,096 Lorenz systems with 1,000 steps of the Runge-Kutta method.
func lorenzEnsemble() *array.Array { return array.Map(integrate, array.Linspace(10, 30, 4096)).T() }

type vector struct{ x, y, z float32 }

func (u vector) plus(v vector, factor float32) vector {
	return vector{u.x + v.x*factor, u.y + v.y*factor, u.z + v.z*factor}
}

//idlemesh:kernel
func integrate(rho float32) vector {
	const h = 0.002
	f := func(u vector) vector { return vector{(u.y - u.x) * 10, u.x*(rho-u.z) - u.y, u.x*u.y - u.z*(8.0/3)} }
	u := vector{1, 1, 1}
	for range 1000 {
		a := f(u)
		b := f(u.plus(a, h/2))
		c := f(u.plus(b, h/2))
		d := f(u.plus(c, h))
		u = u.plus(a.plus(b.plus(c, 1), 2).plus(d, 1), h/6)
	}
	return u
}

// hashSearch returns the nonce whose hash is the least as an int32.
func hashSearch() *array.Array {
	best := array.NewMinima(1)
	must(array.MapAll(tryNonce, array.Iota(1<<20), best))
	return array.Full(uint32(best.Int64s()[0]))
}

//idlemesh:kernel
func tryNonce(nonce uint32, best array.Minima) {
	h := nonce + 12345
	for range 3 {
		h = (h ^ h>>16) * 0x45d9f3b
	}
	best.Lower(0, int64(int32(h))<<32|int64(nonce))
}
