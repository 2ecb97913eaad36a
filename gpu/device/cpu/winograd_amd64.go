package cpu

import (
	"math"

	"idlemesh/gpu/kernel"
)

// tileLanes is the number of tiles that the SIMD transforms process at once, one in each lane.
const tileLanes = 8

// A tileGroup tells the SIMD transforms where their tiles or patches lie in the images.
type tileGroup struct {
	offsets [tileLanes]int // of each first element, from the start of a channel of the first image
	// masks is negative for the rows, and then for the columns, that lie inside the image.
	masks [tileLanes][2][8]int32
}

// place describes the square of one lane. It reports whether all of it lies inside the image.
func (g *tileGroup) place(lane, start, y, x, high, wide, side int) bool {
	g.offsets[lane] = start + y*wide + x
	g.masks[lane] = [2][8]int32{}
	for i := max(0, -y); i < min(side, high-y); i++ {
		g.masks[lane][0][i] = -1
	}
	for j := max(0, -x); j < min(side, wide-x); j++ {
		g.masks[lane][1][j] = -1
	}
	return min(y, x) >= 0 && y+side <= high && x+side <= wide
}

// winogradSIMD transforms the tiles t0 to t1 of the channels c0 to c1. It returns false if there are no SIMD kernels,
// or too few tiles for them.
func (o *call) winogradSIMD(c0, c1, t0, t1 int) bool {
	if !o.simd || t1-t0 < tileLanes {
		return false
	}
	// Adding -0 changes nothing, and neither does the maximum with -Inf.
	var bias [winogradChannels]float32
	for i := range c1 - c0 {
		bias[i] = float32(math.Copysign(0, -1))
		if o.d != nil {
			bias[i] = floats(o.d)[c0+i]
		}
	}
	floor := float32(math.Inf(-1))
	if o.c.Flags == kernel.FlagReLU {
		floor = 0
	}
	var g tileGroup
	n, l, stride, tile := int(o.c.N), int(o.c.L), int(o.c.Params[kernel.WinogradMatrixStride]), tileAt(o.c, t0)
	for t := t0; t < t1; t += tileLanes {
		if t+tileLanes > t1 { // The last group overlaps the one before it.
			t, tile = t1-tileLanes, tileAt(o.c, t1-tileLanes)
		}
		if o.c.Op == kernel.WinogradInput {
			plane := tile.High * tile.Wide
			for lane := range tileLanes {
				top, left := tile.y-tile.Pad[0], tile.x-tile.Pad[1]
				g.place(lane, tile.image*n*plane, top, left, tile.High, tile.Wide, patchSide)
				tile.next()
			}
			image, patches := &floats(o.a)[c0*plane], &floats(o.dst)[c0*l+t]
			winogradInput8(c1-c0, &g.offsets, &g.masks, image, tile.Wide, plane, patches, l, stride)
			continue
		}
		plane, whole := tile.OutHigh*tile.OutWide, true
		for lane := range tileLanes {
			whole = g.place(lane, tile.image*n*plane, tile.y, tile.x, tile.OutHigh, tile.OutWide, tileSide) && whole
			tile.next()
		}
		wide, image, products := tile.OutWide, &floats(o.dst)[c0*plane], &floats(o.a)[c0*l+t]
		if whole {
			winogradOutput8(c1-c0, &g.offsets, &g.masks, image, wide, plane, products, l, stride, &bias[0], floor)
		} else {
			winogradOutputMasked8(c1-c0, &g.offsets, &g.masks, image, wide, plane, products, l, stride, &bias[0], floor)
		}
	}
	return true
}
