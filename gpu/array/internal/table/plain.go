package table

import (
	"encoding/binary"
	"math/bits"
)

// Most rows of a large table are plain: they have only numbers such as -1.5e3, with one separator between them. This
// file converts such a row in one pass over its bytes. It leaves any other row to encoding/csv, so it needs to know
// neither the other forms nor the errors. Tenants pay for fuel, and loading 16 MB of six-digit decimals takes 1.3
// billion units this way, against 8.9 billion with encoding/csv and strconv alone.

const (
	// A float64 holds every integer of maxDigits digits, and every power of ten up to maxExponent. One operation on
	// both therefore gives the nearest float64 (Clinger's fast path).
	maxDigits   = 15
	maxExponent = 22
)

// A plainParser converts plain rows of one length.
type plainParser struct {
	takesDecimals []bool    // for each column: whether a number may have a point or an exponent
	values        []float64 // of the last row
	// onlyChecks leaves the values out, because the first pass needs none.
	onlyChecks bool
	// These tables have powers of ten. Their lengths are powers of two, so that a masked index needs no check.
	powers [32]float64
	scales [16]uint64
}

// resize prepares the parser for rows of width cells. The caller then says which columns take decimals.
func (p *plainParser) resize(width int) {
	if len(p.values) == width {
		return
	}
	p.takesDecimals = make([]bool, width)
	p.values = make([]float64, width)
	power := 1.0
	for i := range p.powers {
		p.powers[i] = power
		if i < len(p.scales) {
			p.scales[i] = uint64(power)
		}
		power *= 10
	}
}

// wordSize is the number of bytes that parse reads at a time. They may reach beyond the last line feed.
const wordSize = 8

// leadingDigits takes eight bytes of text, and returns how many digits they begin with. It also returns a word that
// has the values of those digits in its last bytes, and zeros before them.
func leadingDigits(word uint64) (n int, digits uint64) {
	const ones = 0x0101_0101_0101_0101
	word ^= '0' * ones
	others := (word + (0x80-10)*ones | word) & (0x80 * ones)
	n = bits.TrailingZeros64(others) >> 3
	half := uint(32-4*n) & 63 // Two shifts can clear the word without a branch.
	return n, word << half << half
}

// valueOf returns the number whose eight decimal digits are the bytes of a word. It combines adjacent digits, then
// pairs, then groups of four, all within the word (SWAR).
func valueOf(digits uint64) uint64 {
	pairs := digits * (10<<8 + 1) >> 8 & 0x00ff_00ff_00ff_00ff
	fours := pairs * (100<<16 + 1) >> 16 & 0x0000_ffff_0000_ffff
	return fours * (10000<<32 + 1) >> 32
}

// parse converts the plain row at the start of a text, and returns its length in bytes, or zero if it is not plain. The
// text must have a line feed, and wordSize bytes after that. The signs and lengths of numbers are unpredictable, so
// parse avoids branching on them.
func (p *plainParser) parse(text []byte, separator byte) int {
	at, last, onlyChecks := 0, len(p.takesDecimals)-1, p.onlyChecks
	for column, takesDecimals := range p.takesDecimals {
		minus := (uint64(text[at]^'-') - 1) >> 63
		at += int(minus)
		start, mantissa, exponent, isDecimal := at, uint64(0), 0, false
		for digit := text[at] - '0'; digit <= 9; digit = text[at] - '0' {
			mantissa = 10*mantissa + uint64(digit)
			at++
		}
		whole, next := at-start, text[at]
		if next == '.' {
			at++
			isDecimal = true
			for n := wordSize; n == wordSize; {
				var digits uint64
				n, digits = leadingDigits(binary.LittleEndian.Uint64(text[at : at+wordSize]))
				if !onlyChecks {
					mantissa = mantissa*p.scales[n&15] + valueOf(digits)
				}
				at += n
				exponent -= n
			}
			next = text[at]
		}
		if whole == 0 || whole-exponent > maxDigits {
			return 0
		}
		if next|0x20 == 'e' {
			power, size := parseExponent(text[at+1:])
			if exponent += power; size == 0 || exponent < -maxExponent || exponent > maxExponent {
				return 0
			}
			at, isDecimal = at+1+size, true
			next = text[at]
		}
		if isDecimal && !takesDecimals {
			return 0
		}
		if column == last {
			separator = '\n'
		}
		if next != separator {
			return 0
		}
		at++
		if onlyChecks {
			continue
		}
		value := float64(int64(mantissa))
		if exponent <= 0 {
			value /= p.powers[-exponent&31]
		} else {
			value *= p.powers[exponent&31]
		}
		p.values[column] = value * float64(1-2*int64(minus))
	}
	return at
}

// parseExponent returns the value and the length in bytes of an exponent with a sign and two digits, as printf writes
// it. The length is zero for an exponent of any other form.
func parseExponent(text []byte) (power, size int) {
	const printed = len("+00")
	if len(text) <= printed || text[1]-'0' > 9 || text[2]-'0' > 9 {
		return 0, 0
	}
	power = 10*int(text[1]-'0') + int(text[2]-'0')
	switch text[0] {
	case '+':
		return power, printed
	case '-':
		return -power, printed
	}
	return 0, 0
}
