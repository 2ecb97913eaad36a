package cpu

import "idlemesh/gpu/kernel"

const (
	tileSide, patchSide = kernel.WinogradTile, kernel.WinogradPatch
	// One block of a Winograd transform covers at most this many channels and tiles.
	winogradChannels, winogradTiles = 8, 512
)

// A tileCursor walks over the tiles of a Winograd transform.
type tileCursor struct {
	kernel.Window
	image, y, x int // of the tile's first output
}

// tileAt returns a cursor at column t of the command's matrices.
func tileAt(c *kernel.Command, t int) tileCursor {
	w := c.Window()
	rows, columns := w.Tiles()
	t += int(c.Params[kernel.WinogradFirstTile])
	return tileCursor{w, t / columns / rows, t / columns % rows * tileSide, t % columns * tileSide}
}

func (t *tileCursor) next() {
	if t.x += tileSide; t.x < t.OutWide {
		return
	}
	t.x = 0
	t.y += tileSide
	if t.y >= t.OutHigh {
		t.y, t.image = 0, t.image+1
	}
}

// winograd runs WinogradInput or WinogradOutput.
func (o *call) winograd() {
	o.forBlocks(ceilDiv(int(o.c.N), winogradChannels)*ceilDiv(int(o.c.L), winogradTiles), (*call).winogradBlock)
}

func (o *call) winogradBlock(b int) {
	n, l := int(o.c.N), int(o.c.L)
	parts := ceilDiv(l, winogradTiles)
	c0, t0, t1 := b/parts*winogradChannels, b%parts*l/parts, (b%parts+1)*l/parts
	c1 := min(n, c0+winogradChannels)
	if o.winogradSIMD(c0, c1, t0, t1) {
		return
	}
	for channel := c0; channel < c1; channel++ {
		for t, tile := t0, tileAt(o.c, t0); t < t1; t++ {
			plane := tile.image*n + channel
			if o.c.Op == kernel.WinogradInput {
				o.transformPatch(floats(o.dst)[channel*l+t:], frow(o.a, plane, tile.High*tile.Wide), &tile)
			} else {
				o.transformTile(frow(o.dst, plane, tile.OutHigh*tile.OutWide), floats(o.a)[channel*l+t:], &tile, channel)
			}
			tile.next()
		}
	}
}

// transformPatch writes the input transform of one tile to the first element of each matrix in dst.
func (o *call) transformPatch(dst, plane []float32, t *tileCursor) {
	var columns [patchSide][patchSide]float32
	for i := range patchSide {
		var d [patchSide]float32
		for j := range d {
			if y, x := t.y+i-t.Pad[0], t.x+j-t.Pad[1]; y >= 0 && y < t.High && x >= 0 && x < t.Wide {
				d[j] = plane[y*t.Wide+x]
			}
		}
		for j, v := range inputTransform(&d) {
			columns[j][i] = v
		}
	}
	for j := range columns {
		for i, v := range inputTransform(&columns[j]) {
			dst[(i*patchSide+j)*int(o.c.Params[kernel.WinogradMatrixStride])] = canon(v)
		}
	}
}

func inputTransform(d *[patchSide]float32) [patchSide]float32 {
	p, q, r, s := fma(-4, d[2], d[4]), fma(-4, d[1], d[3]), d[4]-d[2], d[3]-d[1]
	return [...]float32{fma(4, d[0]-d[2], r), p + q, p - q, fma(2, s, r), fma(-2, s, r), fma(-4, s, d[5]-d[3])}
}

// transformTile computes one tile of a channel from the first element of each matrix in products.
func (o *call) transformTile(plane, products []float32, t *tileCursor, channel int) {
	var rows [tileSide][patchSide]float32
	for j := range patchSide {
		var m [patchSide]float32
		for i := range m {
			m[i] = products[(i*patchSide+j)*int(o.c.Params[kernel.WinogradMatrixStride])]
		}
		for i, v := range outputTransform(&m) {
			rows[i][j] = v
		}
	}
	for i := range min(tileSide, t.OutHigh-t.y) {
		row := outputTransform(&rows[i])
		for j, v := range row[:min(tileSide, t.OutWide-t.x)] {
			if o.d != nil {
				v += floats(o.d)[channel]
			}
			plane[(t.y+i)*t.OutWide+t.x+j] = canon(activate(o.c.Flags, v))
		}
	}
}

func outputTransform(m *[patchSide]float32) [tileSide]float32 {
	p, q, r, s := m[1]+m[2], m[1]-m[2], m[3]+m[4], m[3]-m[4]
	return [...]float32{m[0] + p + r, fma(2, s, q), fma(4, r, p), fma(8, s, q) + m[5]}
}
