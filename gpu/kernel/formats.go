package kernel

import (
	"encoding/binary"
	"math"
)

// These are the GGUF weight types, each with the same layout as the GGUF type of that name. BF16 is also a weight
// type.
const (
	F16 DType = iota + 16
	Q40
	Q41
	Q50
	Q51
	Q80
	IQ4NL
	Q2K
	Q3K
	Q4K
	Q5K
	Q6K
	IQ4XS
	MXFP4 // since version 7 of the kernel table
)

// FewRows is the largest row count M for which GemmGGUF, by default, accumulates each dot product in 32 interleaved
// partial sums instead of a single sum.
const FewRows = 4

// InLanes reports whether a GemmGGUF command accumulates into 32 interleaved partial sums instead of a single one.
func (c *Command) InLanes() bool { return c.Flags&Lanes != 0 || c.Flags&Chain == 0 && c.M <= FewRows }

// A Format describes the block layout of a weight type. A quantized weight decodes to scale·integer - minimum.
type Format struct {
	Name            string // GGUF type name
	Elements, Bytes int    // size of one block
	Group           int    // elements that share a scale; zero for F16 and BF16
	Zero            int    // zero point; if it is 0, each group stores a minimum instead
}

var formats = [256]Format{
	F16: {"F16", 32, 64, 0, 0}, BF16: {"BF16", 32, 64, 0, 0},
	Q40: {"Q4_0", 32, 18, 32, 8}, Q41: {"Q4_1", 32, 20, 32, 0},
	Q50: {"Q5_0", 32, 22, 32, 16}, Q51: {"Q5_1", 32, 24, 32, 0},
	Q80: {"Q8_0", 32, 34, 32, 128}, IQ4NL: {"IQ4_NL", 32, 18, 32, 128},
	Q2K: {"Q2_K", 256, 84, 16, 0}, Q3K: {"Q3_K", 256, 110, 16, 4},
	Q4K: {"Q4_K", 256, 144, 32, 0}, Q5K: {"Q5_K", 256, 176, 32, 0},
	Q6K: {"Q6_K", 256, 210, 16, 32}, IQ4XS: {"IQ4_XS", 256, 136, 32, 128},
	MXFP4: {"MXFP4", 32, 17, 32, 128},
}

// Format returns the block layout of a weight type, or the zero Format for other types.
func (t DType) Format() Format { return formats[t] }

// WeightTypes lists the types that have a Format.
func WeightTypes() (all []DType) {
	for t := range formats {
		if formats[t].Elements > 0 {
			all = append(all, DType(t))
		}
	}
	return all
}

// Size returns the size in bytes of n elements, where n is a multiple of the block size.
func (f Format) Size(n int) int { return n / f.Elements * f.Bytes }

// Unpacked holds a decoded block: its quantized integers, and the scale and minimum of each group.
type Unpacked struct {
	Ints         [256]int8
	Scales, Mins [16]float32
}

// Levels returns the lookup table that maps the 4-bit codes of IQ4NL and IQ4XS to integers.
func Levels() [16]int8 {
	return [16]int8{-127, -104, -83, -65, -49, -35, -22, -10, 1, 13, 25, 38, 53, 69, 89, 113}
}

// Levels returns the lookup table that maps the 4-bit codes of t to integers, and reports whether t has one. Those of
// MXFP4 are twice the E2M1 numbers, and its scales are halved in return.
func (t DType) Levels() (levels [16]int8, ok bool) {
	if t == MXFP4 {
		return [16]int8{0, 1, 2, 3, 4, 6, 8, 12, 0, -1, -2, -3, -4, -6, -8, -12}, true
	}
	return Levels(), t == IQ4NL || t == IQ4XS
}

// mxfp4Scale returns 2^(e-128). The second term is the larger only where that is subnormal.
func mxfp4Scale(e byte) float32 {
	return math.Float32frombits(uint32(max((int32(e)-1)<<23, (int32(e)+1)<<21)))
}

// Unpack decodes the block of quantized type t at the start of b. It leaves Mins unchanged if t has no minimums.
func (u *Unpacked) Unpack(t DType, b []byte) {
	f := &formats[t]
	clear(u.Ints[:f.Elements])
	if f.Elements == Block {
		u.unpack32(t, b[:f.Bytes])
	} else {
		u.unpack256(t, b)
		u.scales(t, b)
	}
	levels, hasLevels := t.Levels()
	ints := u.Ints[:f.Elements]
	switch {
	case hasLevels:
		for e, q := range ints {
			ints[e] = levels[q]
		}
	case t != Q80 && f.Zero != 0:
		for e := range ints {
			ints[e] -= int8(f.Zero)
		}
	}
}

// field extracts one bit field from each byte of b and ORs it into the matching quantized integer, starting at
// Ints[at]. The shift and width locate the field in the byte, and "to" is its bit position in the integer.
func (u *Unpacked) field(at int, b []byte, shift, bits, to int) {
	ints, mask := u.Ints[at:][:len(b)], byte(1<<bits-1)
	for e, v := range b {
		ints[e] |= int8(v >> (shift & 7) & mask << (to & 7))
	}
}

func (u *Unpacked) nibbles(at int, b []byte) {
	u.field(at, b[:16], 0, 4, 0)
	u.field(at+16, b[:16], 4, 4, 0)
}

// unpack32 decodes a block of 32 elements.
func (u *Unpacked) unpack32(t DType, b []byte) {
	if t == MXFP4 {
		u.Scales[0] = mxfp4Scale(b[0])
	} else {
		u.Scales[0] = Half(b)
	}
	if t == Q80 {
		u.field(0, b[2:], 0, 8, 0)
		return
	}
	u.nibbles(0, b[len(b)-16:])
	if t == Q41 || t == Q51 {
		u.Mins[0] = -Half(b[2:])
	}
	if t == Q50 || t == Q51 {
		fifth := binary.LittleEndian.Uint32(b[len(b)-20:])
		for e := range Block {
			u.Ints[e] |= int8(fifth >> e & 1 << 4)
		}
	}
}

// unpack256 decodes the integers of a 256-element super-block, 32 at a time.
func (u *Unpacked) unpack256(t DType, b []byte) {
	for r := range 8 {
		field := func(from, shift, bits, to int) { u.field(32*r, b[from:from+32], shift, bits, to) }
		switch t {
		case Q2K:
			field(16+r/4*32, r%4*2, 2, 0)
		case Q3K:
			field(32+r/4*32, r%4*2, 2, 0)
			field(0, r, 1, 2)
		case Q4K:
			field(16+r/2*32, r%2*4, 4, 0)
		case Q5K:
			field(48+r/2*32, r%2*4, 4, 0)
			field(16, r, 1, 4)
		case Q6K:
			field(r/4*64+r%2*32, r/2%2*4, 4, 0)
			field(128+r/4*32, r%4*2, 2, 4)
		case IQ4XS:
			u.nibbles(32*r, b[8+16*r:])
		}
	}
}

// scales decodes the group scales and minimums of a super-block. Each is a small integer times a float16.
func (u *Unpacked) scales(t DType, b []byte) {
	for g := range 256 / formats[t].Group {
		switch t {
		case Q2K:
			u.Scales[g], u.Mins[g] = Half(b[80:])*float32(b[g]&15), Half(b[82:])*float32(b[g]>>4)
		case Q3K:
			u.Scales[g] = Half(b[108:]) * float32(int(b[96+g%8]>>(g/8*4)&15|b[104+g%4]>>(g/4*2)&3<<4)-32)
		case Q4K, Q5K:
			scale, least := b[4+g]&63, b[8+g]&63
			if g >= 4 {
				scale, least = b[8+g]&15|b[g]>>6<<4, b[8+g]>>4|b[4+g]>>6<<4
			}
			u.Scales[g], u.Mins[g] = Half(b)*float32(scale), Half(b[2:])*float32(least)
		case Q6K:
			u.Scales[g] = Half(b[208:]) * float32(int8(b[192+g]))
		case IQ4XS:
			u.Scales[g] = Half(b) * float32(int(b[4+g/2]>>(g%2*4)&15|b[2+g/4]>>(g%4*2)&3<<4)-32)
		}
	}
}

// Expand dequantizes the weights in b into dst. For quantized types, len(dst) must be a multiple of the block size.
func (t DType) Expand(dst []float32, b []byte) {
	switch t {
	case F16:
		for e := range dst {
			dst[e] = Half(b[2*e:])
		}
	case BF16:
		for e := range dst {
			dst[e] = math.Float32frombits(uint32(binary.LittleEndian.Uint16(b[2*e:])) << 16)
		}
	default:
		var u Unpacked
		for f := t.Format(); len(dst) > 0; dst, b = dst[f.Elements:], b[f.Bytes:] {
			u.Unpack(t, b)
			for g := range f.Elements / f.Group {
				for e := g * f.Group; e < (g+1)*f.Group; e++ {
					dst[e] = float32(u.Scales[g]*float32(u.Ints[e])) - u.Mins[g]
				}
			}
		}
	}
}

// Half decodes the little-endian float16 at the start of b.
func Half(b []byte) float32 {
	h := binary.LittleEndian.Uint16(b)
	sign, exponent, fraction := uint32(h&0x8000)<<16, uint32(h>>10&31), uint32(h&0x3ff)
	switch exponent {
	case 0:
		return math.Float32frombits(sign | math.Float32bits(float32(fraction)*0x1p-24))
	case 31:
		return math.Float32frombits(sign | 0x7f800000 | fraction<<13)
	}
	return math.Float32frombits(sign | (exponent+112)<<23 | fraction<<13)
}
