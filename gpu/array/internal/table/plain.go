package table

// Most rows of a large table are plain: they have only numbers such as -1.5e3, with one separator between them. This
// file converts such a row in one pass over its bytes, for a seventh of the general path's fuel. It leaves any other
// row to that path, so it needs to know neither the other forms nor the errors.

// traits are the properties of a number that the first pass takes note of.
type traits uint8

const (
	isDecimal traits = 1 << iota // It has a point or an exponent.
	isLong                       // It has more than shortNumberLen bytes, without its sign.
	isLarge                      // It is an integer of at least safeFloat32.
	anyTraits = isDecimal | isLong | isLarge
)

const (
	// A float64 holds every integer of maxDigits digits, and every power of ten up to maxExponent. One operation on
	// both therefore gives the nearest float64 (Clinger's fast path).
	maxDigits   = 15
	maxExponent = 22
)

// A plainParser converts plain rows of one length.
type plainParser struct {
	allowed []traits  // in each column
	values  []float64 // of the last row
	powers  [maxExponent + 1]float64
}

// resize prepares for rows of so many cells. The caller then sets the traits that it allows.
func (p *plainParser) resize(width int) {
	if len(p.values) == width {
		return
	}
	p.allowed = make([]traits, width)
	p.values = make([]float64, width)
	power := 1.0
	for i := range p.powers {
		p.powers[i] = power
		power *= 10
	}
}

// parse returns the bytes of the plain row at the start of a text, or zero. The text must end with a line feed.
func (p *plainParser) parse(text []byte, separator byte) int {
	at := 0
	for column, allowed := range p.allowed {
		isNegative := text[at] == '-'
		if isNegative {
			at++
		}
		start, mantissa, exponent, found := at, uint64(0), 0, traits(0)
		for digit := text[at] - '0'; digit <= 9; digit = text[at] - '0' {
			mantissa = 10*mantissa + uint64(digit)
			at++
		}
		digits := at - start
		if text[at] == '.' {
			at++
			point := at
			for digit := text[at] - '0'; digit <= 9; digit = text[at] - '0' {
				mantissa = 10*mantissa + uint64(digit)
				at++
			}
			exponent, found = point-at, isDecimal
		}
		if digits == 0 || digits-exponent > maxDigits {
			return 0
		}
		if text[at] == 'e' || text[at] == 'E' {
			power, size := parseExponent(text[at+1:])
			if exponent += power; size == 0 || exponent < -maxExponent || exponent > maxExponent {
				return 0
			}
			at, found = at+1+size, isDecimal
		}
		if found == 0 && mantissa >= safeFloat32 {
			found = isLarge
		}
		if at-start > shortNumberLen {
			found |= isLong
		}
		if column == len(p.allowed)-1 {
			separator = '\n'
		}
		if text[at] != separator || found&^allowed != 0 {
			return 0
		}
		at++
		value := float64(int64(mantissa))
		if exponent < 0 {
			value /= p.powers[-exponent]
		} else {
			value *= p.powers[exponent]
		}
		if isNegative {
			value = -value
		}
		p.values[column] = value
	}
	return at
}

// parseExponent returns the value and the bytes of an exponent with a sign and two digits, as printf writes it. Its
// size is zero for any other.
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
