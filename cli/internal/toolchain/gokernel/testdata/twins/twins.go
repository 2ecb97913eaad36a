// Package twins has the benchmarks of own kernels. The files twins.cl and twins.py compute the same bits. Each kernel
// takes its item's number, an input and a size.
package twins

import (
	"math"
	"math/bits"
)

// mandelbrot counts the iterations of one pixel in a square image.
//
//idlemesh:kernel
func mandelbrot(item int32, _ []byte, side int32) (n int32) {
	const limit = 500
	step := 3 / float32(side)
	a, b := float32(item%side)*step-2, float32(item/side)*step-1.5
	for x, y := float32(0), float32(0); n < limit && x*x+y*y < 4; n++ {
		x, y = x*x-y*y+a, 2*x*y+b
	}
	return n
}

// smith returns the Smith-Waterman score of one pair of sequences, which have at most 256 letters each.
//
//idlemesh:kernel
func smith(item int, letters []byte, length int) (best int32) {
	a, b := letters[2*item*length:][:length], letters[(2*item+1)*length:][:length]
	var row [256]int32
	for _, x := range a {
		var diagonal, left int32
		for j, y := range b {
			score := int32(-1)
			if x == y {
				score = 2
			}
			left = max(diagonal+score, max(left, row[j])-1, 0)
			diagonal, row[j] = row[j], left
			best = max(best, left)
		}
	}
	return best
}

var roundConstants = [64]uint32{
	0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4, 0xab1c5ed5,
	0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe, 0x9bdc06a7, 0xc19bf174,
	0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f, 0x4a7484aa, 0x5cb0a9dc, 0x76f988da,
	0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7, 0xc6e00bf3, 0xd5a79147, 0x06ca6351, 0x14292967,
	0x27b70a85, 0x2e1b2138, 0x4d2c6dfc, 0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e, 0x92722c85,
	0xa2bfe8a1, 0xa81a664b, 0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624, 0xf40e3585, 0x106aa070,
	0x19a4c116, 0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f, 0x682e6ff3,
	0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb, 0xbef9a3f7, 0xc67178f2,
}

func rotate(x uint32, n int) uint32 { return bits.RotateLeft32(x, -n) }

// digest returns the first word of the SHA-256 of twelve words and a nonce.
func digest(prefix []uint32, nonce uint32) uint32 {
	var w [64]uint32
	copy(w[:12], prefix)
	w[12], w[13], w[15] = nonce, 1<<31, 13*32
	for i := 16; i < 64; i++ {
		x, y := w[i-15], w[i-2]
		w[i] = w[i-16] + (rotate(x, 7) ^ rotate(x, 18) ^ x>>3) + w[i-7] + (rotate(y, 17) ^ rotate(y, 19) ^ y>>10)
	}
	var a, b, c, d uint32 = 0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a
	var e, f, g, h uint32 = 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19
	for i := range 64 {
		s := h + (rotate(e, 6) ^ rotate(e, 11) ^ rotate(e, 25)) + (e&f ^ ^e&g) + roundConstants[i] + w[i]
		t := (rotate(a, 2) ^ rotate(a, 13) ^ rotate(a, 22)) + (a&b ^ a&c ^ b&c)
		a, b, c, d, e, f, g, h = s+t, a, b, c, d+s, e, f, g
	}
	return a + 0x6a09e667
}

// search returns the least digest among an item's nonces, and its nonce.
//
//idlemesh:kernel
func search(item uint32, prefix []uint32, nonces uint32) (least, found uint32) {
	least = math.MaxUint32
	for i := range nonces {
		if hash := digest(prefix, item*nonces+i); hash < least {
			least, found = hash, item*nonces+i
		}
	}
	return least, found
}

type state [3]float32

// lorenz returns the slope at u + h·k.
func lorenz(u, k state, h, rho float32) state {
	x, y, z := u[0]+h*k[0], u[1]+h*k[1], u[2]+h*k[2]
	return state{10 * (y - x), x*(rho-z) - y, x*y - z*2.6666667}
}

// ode integrates one Lorenz system with the classical Runge-Kutta method.
//
//idlemesh:kernel
func ode(item int32, _ []byte, steps int32) state {
	const h = 1.0 / 512
	rho, u := 10+float32(item)/1024, state{1, 1, 1}
	for range steps {
		a := lorenz(u, u, 0, rho)
		b := lorenz(u, a, h/2, rho)
		c := lorenz(u, b, h/2, rho)
		d := lorenz(u, c, h, rho)
		for k := range 3 {
			u[k] += (a[k] + 2*(b[k]+c[k]) + d[k]) * 0.00032552084
		}
	}
	return u
}

// lennardJones returns the force on one particle from all others in a periodic box, with a cutoff of 2.5.
//
//idlemesh:kernel
func lennardJones(item int, positions [][3]float64, n int) (force [3]float64) {
	const box = 28
	own := positions[item]
	for _, other := range positions[:n] {
		var d [3]float64
		for k := range d {
			d[k] = own[k] - other[k]
			if d[k] > box/2 {
				d[k] -= box
			} else if d[k] < -box/2 {
				d[k] += box
			}
		}
		if r := d[0]*d[0] + d[1]*d[1] + d[2]*d[2]; r > 0 && r < 6.25 {
			a := 1 / r
			b := a * a * a
			for k := range force {
				force[k] += d[k] * (a * b * (48*b - 24))
			}
		}
	}
	return force
}
