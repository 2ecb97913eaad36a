package table

import (
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// A kind says what a cell holds.
type kind int

const (
	text kind = iota
	missing
	integer
	decimal
	outOfRange // of float64
)

// safeFloat64 is where float64 begins to round integers.
const safeFloat64 = 1 << 53

// A mark is a file's decimal mark. The other one may separate thousands.
type mark int

const (
	point mark = iota
	comma
)

// groupSeparators are what locales put between thousands.
const groupSeparators = ",.'’ \u00a0\u202f"

// canonical returns a number as Go writes it, or a text that is no number if the cell does not fit the mark.
func canonical(cell string, m mark) string {
	const noNumber, groupLen = "?", 3
	if digit := booleanDigit(cell); digit != "" {
		return digit
	}
	if rest, isNegative := strings.CutPrefix(cell, "−"); isNegative {
		cell = "-" + rest
	}
	whole, fraction, hasMark := strings.Cut(cell, ".,"[m:m+1])
	at := strings.IndexAny(whole, groupSeparators)
	if at < 0 && (m == point || !hasMark) {
		return cell
	}
	if at >= 0 {
		separator, _ := utf8.DecodeRuneInString(whole[at:])
		groups := strings.Split(whole, string(separator))
		first := strings.TrimLeft(groups[0], "+-")
		isIrregular := func(group string) bool { return len(group) != groupLen || strings.Trim(group, "0123456789") != "" }
		if first == "" || len(first) > groupLen || first[0] == '0' || slices.ContainsFunc(groups[1:], isIrregular) {
			return noNumber
		}
		whole = strings.Join(groups, "")
	}
	switch {
	case !hasMark:
		return whole
	case whole == "" || fraction == "":
		return noNumber
	}
	return whole + "." + fraction
}

// booleanDigit returns the number that a Boolean stands for, or "" for any other cell.
func booleanDigit(cell string) string {
	switch cell {
	case "TRUE", "True", "true":
		return "1"
	case "FALSE", "False", "false":
		return "0"
	}
	return ""
}

// parseCell returns a cell's kind and its nearest float64.
func parseCell(cell string, m mark) (kind, float64) {
	if isMissing(cell) {
		return missing, math.NaN()
	}
	cell = canonical(cell, m)
	isInteger := true
	for i := range len(cell) {
		switch char := cell[i]; {
		case char >= '0' && char <= '9', i == 0 && (char == '-' || char == '+'):
			continue
		case char == 'x', char == 'X', char == '_': // Only Go writes numbers with these.
			return text, 0
		}
		isInteger = false
	}
	value, err := strconv.ParseFloat(cell, 64)
	switch {
	case err == nil && isInteger:
		return integer, value
	case err == nil:
		return decimal, value
	case errors.Is(err, strconv.ErrRange):
		return outOfRange, 0
	}
	return text, 0
}

func isMissing(cell string) bool {
	switch cell {
	case "", "NA", "N/A", "n/a", "#N/A", "<NA>", "NaN", "nan", "-nan", "NAN", "null", "NULL", "None":
		return true
	}
	return false
}

// isExactly reports whether a float equals the integer in a cell.
func isExactly(cell string, value float64) bool {
	value = math.Abs(value)
	return value < safeFloat64 || strconv.FormatFloat(value, 'f', 0, 64) == strings.TrimLeft(cell, "+-0")
}
