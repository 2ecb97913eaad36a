package ndarray

import (
	"math"
	"sync"

	"idlemesh/gpu/kernel"
)

// root returns the real and the imaginary part of exp(-2πi·j/n), as kernel.ArraySpecs defines it.
func root(j, n int) (re, im float64) {
	quadrant := (8*j + n) / (2 * n)
	r := float64(float64(4*j-quadrant*n)/float64(n)) * halfPiHigh
	z, cos, sin := float64(r*r), cosSeries[0], sinSeries[0]
	for i := 1; i < len(cosSeries); i++ {
		cos, sin = math.FMA(cos, z, cosSeries[i]), math.FMA(sin, z, sinSeries[i])
	}
	sin *= r
	switch quadrant % 4 {
	case 1:
		return -sin, -cos
	case 2:
		return -cos, sin
	case 3:
		return sin, cos
	}
	return cos, -sin
}

// maxCachedBytes limits the tables of roots that a backend keeps.
const maxCachedBytes = 64 << 20

// A rootCache keeps the tables that transforms need again. It is safe for concurrent use.
type rootCache struct {
	mu     sync.Mutex
	tables map[rootKey][]byte
	size   int
}

// A rootKey names the twiddle factors between two steps of lengths n and k. If k is zero, it names those of the passes
// of length n, and if k is -1, those of halfCircle.
type rootKey struct {
	dtype kernel.DType
	n, k  int
}

func (c *rootCache) find(key rootKey) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tables[key]
}

// add keeps a table, and forgets all others if they would be too large together.
func (c *rootCache) add(key rootKey, table []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(table) > maxCachedBytes {
		return
	}
	if c.tables == nil || c.size+len(table) > maxCachedBytes {
		c.tables, c.size = map[rootKey][]byte{}, 0
	}
	c.tables[key] = table
	c.size += len(table)
}

// passRoots returns the roots of all passes of a transform, each as its real and its imaginary part. A pass of radix r
// has root(j, r) for each j, and then root(p·j, n) for each p and each j but 0.
func passRoots[T float](c *rootCache, t kernel.DType, n int) []T {
	key := rootKey{t, n, 0}
	if table := c.find(key); table != nil {
		return as[T](table)
	}
	var table []T
	add := func(j, n int) {
		re, im := root(j, n)
		table = append(table, T(re), T(im))
	}
	for ; n > 1; n /= kernel.Radix(n) {
		radix := kernel.Radix(n)
		for j := range radix {
			add(j, radix)
		}
		for p := range n / radix {
			for j := 1; j < radix; j++ {
				add(p*j, n)
			}
		}
	}
	c.add(key, bytesOf(table))
	return table
}

// halfCircle returns the real and the imaginary parts of root(k, 2·n) for k up to n.
func halfCircle[T float](c *rootCache, t kernel.DType, n int) [2][]T {
	key := rootKey{t, n, -1}
	table := as[T](c.find(key))
	if len(table) == 0 {
		table = make([]T, 2*(n+1))
		for k := range n + 1 {
			re, im := root(k, 2*n)
			table[k], table[n+1+k] = T(re), T(im)
		}
		c.add(key, bytesOf(table))
	}
	return [2][]T{table[:n+1], table[n+1:]}
}
