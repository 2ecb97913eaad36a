package cpu

import (
	"math"
	"math/bits"
	"unsafe"

	"idlemesh/gpu/kernel"
)

// This file quantizes the operands of GemmRotated. A line is a row of op(A) or a column of op(B).

// A panelBlock holds one block of nr lines. The assembly depends on its layout.
type panelBlock struct {
	// ints has four consecutive integers of a line in each word. Those of A are stored plus 128, because x86 multiplies
	// unsigned by signed bytes.
	ints    [kernel.RotatedBlock / 4][nr]uint32
	scales  [nr]float32
	offsets [nr]uint32 // see offsetOf
}

const (
	panelBlockWords = int(unsafe.Sizeof(panelBlock{}) / 4)
	byteSigns       = 0x80808080
	// stagedColumns is the number of elements of a stored row that one task quantizes. It is a multiple of every type's
	// block size.
	stagedColumns = 256
	stagedStride  = stagedColumns + nr // An odd number of cache lines spreads the rows over all cache sets.
	// The staged rows are followed by a transposed block, and by the work area of the SIMD code.
	transposedAt = kernel.RotatedBlock * stagedStride
	workAt       = transposedAt + kernel.RotatedBlock*nr
	stagingLen   = workAt + kernel.RotatedBlock*nr
)

// A rotatedOperand is A or B of a GemmRotated command, with the panels of some of its lines.
type rotatedOperand struct {
	words       []uint32
	dtype       kernel.DType
	lead        int
	depth       int
	byRows      bool // each line is a stored row
	limitsPairs bool // it is B

	first, count int // the lines in panels
	blocks       int // in each panel
	panels       []panelBlock
}

func newRotatedOperand(words []uint32, t kernel.DType, lines, depth int, lead uint32, byRows bool) rotatedOperand {
	x := rotatedOperand{words: words, dtype: t, lead: int(lead), depth: depth, byRows: byRows,
		blocks: ceilDiv(depth, kernel.RotatedBlock)}
	if lead == 0 {
		x.lead = pick(byRows, depth, lines)
	}
	return x
}

func (x *rotatedOperand) panelBytes() int { return x.blocks * 4 * panelBlockWords }

// panel returns the blocks of the panel with a line, which counts from x.first.
func (x *rotatedOperand) panel(line int) []panelBlock {
	return x.panels[line/nr*x.blocks:][:x.blocks]
}

// quantizeLines fills the panels of some lines. It keeps them in the given memory, which it returns after any growth.
func (o *call) quantizeLines(x *rotatedOperand, first, count int, memory []float32) []float32 {
	blocks := ceilDiv(count, maxTileWidth) * maxTileWidth / nr * x.blocks
	memory = grow(memory, blocks*panelBlockWords+nr)
	x.first, x.count = first, count
	x.panels = unsafe.Slice((*panelBlock)(unsafe.Pointer(&cacheAligned(memory)[0])), blocks)
	clear(x.panels[ceilDiv(count, nr)*x.blocks:]) // The widest tile reads a panel beyond an odd number of them.
	o.rotated.quantizing = x
	if x.byRows {
		o.forBlocks(ceilDiv(count, nr)*ceilDiv(x.depth, stagedColumns), (*call).quantizeRows)
	} else {
		o.forBlocks(x.blocks*ceilDiv(count, stagedColumns), (*call).quantizeColumns)
	}
	return memory
}

// cacheAligned drops up to nr-1 elements, so that the rest starts at a cache line.
func cacheAligned(v []float32) []float32 {
	return v[-uintptr(unsafe.Pointer(&v[0]))%(4*nr)/4:]
}

// quantizeRows quantizes some blocks of one panel, whose lines are stored rows.
func (o *call) quantizeRows(task int) {
	x := o.rotated.quantizing
	across := ceilDiv(x.depth, stagedColumns)
	line, k := task/across*nr, task%across*stagedColumns
	rows, columns := min(nr, x.count-line), min(stagedColumns, x.depth-k)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.image = grow(s.image, stagingLen+nr)
	staging, start := cacheAligned(s.image), (x.first+line)*x.lead+k

	source, stride := staging, stagedStride
	if x.dtype == kernel.F32 && rows == nr && columns%kernel.RotatedBlock == 0 {
		source, stride = floats(x.words)[start:], x.lead
	} else {
		o.stage(staging, x, start, rows, columns, nr)
	}
	for at := 0; at < columns; at += kernel.RotatedBlock {
		o.transposeBlock(staging[transposedAt:workAt], source[at:], stride)
		o.rotateBlock(&x.panel(line)[(k+at)/kernel.RotatedBlock], staging[transposedAt:], nr, staging[workAt:])
	}
}

// quantizeColumns quantizes one block of some panels, whose lines are stored columns.
func (o *call) quantizeColumns(task int) {
	x := o.rotated.quantizing
	across := ceilDiv(x.count, stagedColumns)
	block, line := task/across, task%across*stagedColumns
	k := block * kernel.RotatedBlock
	rows, columns := min(kernel.RotatedBlock, x.depth-k), min(stagedColumns, x.count-line)
	s := o.getScratch()
	defer o.scratch.Put(s)
	s.image = grow(s.image, stagingLen+nr)
	staging := cacheAligned(s.image)

	o.stage(staging, x, k*x.lead+x.first+line, rows, columns, kernel.RotatedBlock)
	for at := 0; at < columns; at += nr {
		o.rotateBlock(&x.panel(line + at)[block], staging[at:], stagedStride, staging[workAt:])
	}
}

// stage converts a part of an operand to float32. It pads the rows with zeros to whole blocks, and adds rows of zeros
// up to a height.
func (o *call) stage(staging []float32, x *rotatedOperand, start, rows, columns, height int) {
	padded := ceilDiv(columns, kernel.RotatedBlock) * kernel.RotatedBlock
	format := x.dtype.Format()
	for r := range height {
		to, at := staging[r*stagedStride:][:padded], start+r*x.lead
		switch {
		case r >= rows:
			clear(to[:columns])
		case x.dtype == kernel.F32:
			copy(to[:columns], floats(x.words)[at:])
		default:
			o.expand(x.dtype, to[:columns], asBytes(x.words)[format.Size(at):])
		}
		clear(to[columns:])
	}
}

// expand is like kernel.DType.Expand.
func (o *call) expand(t kernel.DType, dst []float32, b []byte) {
	if !o.expandSIMD(t, dst, b) {
		t.Expand(dst, b)
	}
}

// transposeBlock turns one block of nr rows into kernel.RotatedBlock rows of nr elements.
func (o *call) transposeBlock(to, from []float32, stride int) {
	if o.transposeBlockSIMD(to, from, stride) {
		return
	}
	for line := range nr {
		for k, v := range from[line*stride:][:kernel.RotatedBlock] {
			to[k*nr+line] = v
		}
	}
}

// rotateBlock rotates and quantizes nr adjacent lines, whose elements are stride apart.
func (o *call) rotateBlock(dst *panelBlock, from []float32, stride int, work []float32) {
	isB := o.rotated.quantizing.limitsPairs
	if o.rotateBlockSIMD(dst, from, stride, work, isB) {
		return
	}
	for line := range nr {
		var v [kernel.RotatedBlock]float32
		for i := range v {
			v[i] = from[i*stride+line]
		}
		hadamard(&v)
		scale, factor := rotatedScale(&v, isB)
		var sum int32
		for word := range dst.ints {
			var packed uint32
			for i, x := range v[4*word:][:4] {
				q := int32(math.RoundToEven(float64(float32(x * factor))))
				packed, sum = packed|uint32(byte(q))<<(8*i), sum+q
			}
			if !isB {
				packed ^= byteSigns
			}
			dst.ints[word][line] = packed
		}
		dst.scales[line], dst.offsets[line] = scale, offsetOf(isB, scale, sum)
	}
}

// hadamard applies the signs and the Walsh-Hadamard transform of GemmRotated.
func hadamard(v *[kernel.RotatedBlock]float32) {
	for i := range v {
		if bits.OnesCount(uint((i/8)&(i%8)))%2 == 1 {
			v[i] = -v[i]
		}
	}
	for h := 1; h < len(v); h *= 2 {
		for i := range v {
			if i&h == 0 {
				v[i], v[i+h] = v[i]+v[i+h], v[i]-v[i+h]
			}
		}
	}
}

// rotatedScale returns the scale of a rotated block, and the factor that turns its elements into integers.
func rotatedScale(v *[kernel.RotatedBlock]float32, limitsPairs bool) (scale, factor float32) {
	var largest float32
	for i := 0; i < len(v); i += 2 {
		even, odd := max(v[i], -v[i]), max(v[i+1], -v[i+1]) // Go's max propagates NaN.
		if limitsPairs {
			even += odd
		}
		largest = max(largest, even, odd)
	}
	if !(largest < 0x1p100) {
		return canon(float32(math.NaN())), 0
	}
	return math.Float32frombits(math.Float32bits(largest*0x1.020408p-10) &^ 3), 127 / max(largest, 0x1p-100)
}
