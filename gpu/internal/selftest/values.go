package selftest

import (
	"encoding/binary"
	"math"

	"idlemesh/gpu/kernel"
)

// Values selects the float32 inputs of a Case.
type Values uint8

const (
	// Ordinary values have magnitudes from 1/8 to 2 and random significands, so that the order of a sum shows.
	Ordinary Values = iota
	// Tiny values are subnormal in one operand and ordinary in the next, so that flushing to zero shows.
	Tiny
	// Zeros are mostly +0 and -0.
	Zeros
	// Special values are ordinary, with a few infinities, NaNs, zeros and extremes.
	Special
	// Wild values have any magnitude, and many are zeros, extremes or small whole numbers. Only the types of the array
	// kernels have them.
	Wild
)

// A splitMix is the generator SplitMix64. Golden vectors depend on its output, so the standard library's is not used.
type splitMix uint64

func (s *splitMix) next() uint64 {
	*s += 0x9e3779b97f4a7c15
	z := uint64(*s)
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// generate returns some bytes of padding, followed by the contents of the n-th operand of a Case.
func generate(n uint64, v Values, t kernel.DType, padding, size int) []byte {
	rng, data := splitMix(n), make([]byte, padding+size)
	blockWords, isWeight := t.BlockWords(), t.Format().Elements > 0
	if t.ElementSize() == 8 {
		for i := range size / 8 {
			binary.LittleEndian.PutUint64(data[padding+8*i:], longWord(&rng, v, t, n))
		}
		return data
	}
	for i := range size / 4 {
		r := rng.next()
		word := uint32(r)
		switch {
		case t == kernel.F32 && v == Wild:
			word = math.Float32bits(float32(wildFloat(&rng)))
		case t == kernel.F32:
			word = float(r, v, n)
		case t == kernel.I32: // These are row and page numbers, of which some are out of range.
			word %= 5
		case blockWords > 0 && i%blockWords == 0:
			word = float(r, v, n) &^ (1 << 31)
		case t == kernel.BF16:
			word = float(r, Ordinary, n)>>16 | float(rng.next(), Ordinary, n)&0xffff0000
		case isWeight && v != Special:
			word = finiteHalves(word)
		}
		binary.LittleEndian.PutUint32(data[padding+4*i:], word)
	}
	if t == kernel.MXFP4 && v != Special {
		limitExponents(data[padding:], v)
	}
	return data
}

// longWord returns an element of 8 bytes for the n-th operand. Half of the integers are small enough for positions.
func longWord(rng *splitMix, v Values, t kernel.DType, n uint64) uint64 {
	const extraBits, exponentMask = 52 - 23, 0x7ff << 52
	r := rng.next()
	switch {
	case t != kernel.F64 && r%2 == 0:
		return rng.next()%12 - 6
	case t != kernel.F64:
		return uint64(int64(rng.next()) >> (r >> 1 % 64))
	case v == Wild:
		return math.Float64bits(wildFloat(rng))
	}
	single := float(r, v, n)
	x := math.Float64frombits(0x7ff8000000012345) // Processors differ in the NaN that a conversion gives.
	if f := math.Float32frombits(single); f == f {
		x = float64(f)
	}
	if x == 0 || math.IsInf(x, 0) {
		return math.Float64bits(x)
	}
	word := math.Float64bits(x) | rng.next()%(1<<extraBits)
	if math.Abs(x) < 0x1p-126 {
		return word &^ exponentMask
	}
	return word
}

func wildFloat(rng *splitMix) float64 {
	edges := [...]float64{
		0, 1, 0.5, 2.5, math.Inf(1), math.NaN(), math.MaxFloat64, math.SmallestNonzeroFloat64, 0x1p-140, 1 << 31, 1 << 32,
		1 << 63, 1 << 64, 709.9, 745,
	}
	r, x := rng.next(), math.Float64frombits(rng.next())
	switch r % 4 {
	case 0:
		return math.Copysign(edges[r>>2%uint64(len(edges))], x)
	case 1:
		return x
	}
	fraction, _ := math.Frexp(x)
	return math.Ldexp(fraction, int(r>>8%[...]uint64{2: 16, 3: 80}[r%4])-8)
}

// limitExponents keeps the scales of MXFP4 blocks near one, or for Tiny values near the subnormal ones. Random
// exponents would make nearly every sum overflow.
func limitExponents(blocks []byte, v Values) {
	for i := 0; i < len(blocks); i += kernel.MXFP4.Format().Bytes {
		blocks[i] %= 8
		if v != Tiny {
			blocks[i] += 124
		}
	}
}

// finiteHalves changes each half of a word that is not finite as a binary16, because it may be a block's scale.
func finiteHalves(word uint32) uint32 {
	for _, exponent := range [...]uint32{0x7c00, 0x7c00 << 16} {
		if word&exponent == exponent {
			word &^= exponent & 0x40004000
		}
	}
	return word
}

// float makes the bits of a float32 for the n-th operand from 64 random bits.
func float(r uint64, v Values, n uint64) uint32 {
	const signAndFraction = 0x807fffff
	word, dice := uint32(r)&signAndFraction, r>>32
	switch {
	case v == Tiny && n%2 == 1:
		return word
	case v == Zeros && dice>>2%64 != 0:
		return word & (1 << 31)
	case v == Special && dice>>2%512 == 0:
		return word&(1<<31) | [...]uint32{0x7f800000, 0x7fc12345, 0, 0x7f7fffff}[dice%4]
	}
	return word | uint32(124+dice%4)<<23
}
