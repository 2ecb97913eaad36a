package record

import (
	"fmt"
	"math"
	"math/bits"
	"strconv"
	"strings"
)

// An Amount is a sum of money in µcredits (1e-6 credit). It is an unsigned integer, never a float.
type Amount uint64

// Credit is one credit, expressed in µcredits.
const Credit Amount = 1e6

// ParseAmount parses a number of credits with at most six decimals, such as 0.40.
func ParseAmount(s string) (Amount, error) {
	whole, frac, point := strings.Cut(s, ".")
	bad := fmt.Errorf("invalid amount %q: use a number of credits with at most six decimal places, such as 0.40", s)
	if len(frac) > 6 || point && frac == "" || whole == "" || strings.ContainsAny(s, "+-_") {
		return 0, bad
	}
	w, err := strconv.ParseUint(whole, 10, 64)
	if err != nil || w > 1e13 {
		return 0, bad
	}
	f, err := strconv.ParseUint(frac+strings.Repeat("0", 6-len(frac)), 10, 64)
	if err != nil {
		return 0, bad
	}
	return Amount(w)*Credit + Amount(f), nil
}

// MulDiv returns a·b/c rounded down, using a 128-bit product, or math.MaxUint64 if the result overflows. All rounding
// of money and work goes through this function.
func MulDiv(a, b, c uint64) uint64 {
	hi, lo := bits.Mul64(a, b)
	if hi >= c {
		return math.MaxUint64
	}
	if hi == 0 { // Fast path: the compiler turns division by a constant into a multiplication.
		return lo / c
	}
	q, _ := bits.Div64(hi, lo, c)
	return q
}

// String returns the amount in credits, with six decimals.
func (a Amount) String() string { return fmt.Sprintf("%d.%06d", a/Credit, a%Credit) }
