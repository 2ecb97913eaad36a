// Package shared has tables that a kernel and the module both read.
package shared

import (
	"fmt"
	"slices"

	"idlemesh/gpu/array"
)

type weights []float32

func (w weights) first() float32 { return w[0] }

type point struct{ x, y float32 }

func (p *point) sum() float32 { return p.x + p.y }

var (
	fixed  = [3]float32{0.25, 0.5, 0.25}
	named  = weights{1, 2}
	points = []point{{1, 2}}
)

func total(values []float32) float32 {
	if len(values) == 0 {
		return 0
	}
	return values[0] + total(values[1:])
}

// Main stands for the code of the module.
func Main() {
	array.Map(reads, array.FromSlice(fixed[:]))
	array.Map(reads, fixed[1:])
	fmt.Println(fixed[:], total(fixed[:]), slices.Max(named), named.first(), points[0].sum())
	rest := fixed[:]
	for len(rest) > 0 {
		rest = rest[1:]
	}
	mine := append(slices.Clone(named), named...)
	copy(mine, named)
	for i := range points {
		p := &points[i]
		mine[0] += p.x
	}
}

//idlemesh:kernel
func reads(x float32) float32 { return x * fixed[0] * named[1] * points[0].y }
