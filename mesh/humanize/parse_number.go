package humanize

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strings"
)

var (
	errSyntax   = errors.New("invalid syntax")
	errTooLarge = errors.New("it is too large")
)

// ambiguous returns the reason for rejecting a text with two readings. Each is spelled so that it can be typed.
func ambiguous(one, other string) error {
	return fmt.Errorf("it could mean %s or %s; write one of these", one, other)
}

// invalid returns a parser's error. It gives examples unless the reason says more than errSyntax.
func invalid(what, text string, reason error, examples string) error {
	if errors.Is(reason, errSyntax) {
		return fmt.Errorf("invalid %s %q: expected %s", what, text, examples)
	}
	return fmt.Errorf("invalid %s %q: %w", what, text, reason)
}

// squeeze trims a text, and replaces each run of spaces, including non-breaking ones, with one plain space.
func squeeze(s string) string { return strings.Join(strings.Fields(s), " ") }

var (
	decimalNumber = regexp.MustCompile(`^(\d+\.?\d*|\.\d+|\d+,\d+)$`)
	groupedNumber = regexp.MustCompile(`^[1-9]\d{0,2}((,\d{3})+|([ _']\d{3})+)(\.\d+)?$`)
)

// maxNumber is the length of the longest number, which bounds the cost of exact arithmetic.
const maxNumber = 40

// cutNumber splits a text into its leading number and the rest.
func cutNumber(s string) (number, rest string) {
	rest = strings.TrimLeft(s, "0123456789.,_' ")
	return strings.TrimSpace(s[:len(s)-len(rest)]), rest
}

// scale returns a number times the value of its unit, rounded down. A point is always a decimal point. A comma is one
// too, unless it could separate thousands.
func scale(number, unit string, value *big.Rat) (int64, error) {
	asDecimal := strings.Replace(number, ",", ".", 1)
	asGrouped := strings.NewReplacer(",", "", " ", "", "_", "", "'", "").Replace(number)
	isDecimal, isGrouped := decimalNumber.MatchString(number), groupedNumber.MatchString(number)
	r := new(big.Rat)
	switch {
	case len(number) > maxNumber || !isDecimal && !isGrouped:
		return 0, errSyntax
	case isDecimal && isGrouped:
		return 0, ambiguous(asGrouped+unit, strings.TrimSuffix(strings.TrimRight(asDecimal, "0"), ".")+unit)
	case isDecimal:
		r.SetString(asDecimal)
	default:
		r.SetString(asGrouped)
	}
	r.Mul(r, value)
	n := new(big.Int).Quo(r.Num(), r.Denom())
	switch {
	case !n.IsInt64():
		return 0, errTooLarge
	case n.Sign() == 0 && r.Sign() != 0: // Zero often means no limit.
		return 0, errors.New("it is too small")
	}
	return n.Int64(), nil
}
