package table

import (
	"errors"
	"math"
	"strconv"
	"strings"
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

// parseCell returns a cell's kind and its nearest float64. A comma counts as a decimal point.
func parseCell(cell string) (kind, float64) {
	switch cell {
	case "", "NA", "N/A", "n/a", "#N/A", "<NA>", "NaN", "nan", "-nan", "NAN", "null", "NULL", "None":
		return missing, math.NaN()
	}
	isInteger := true
	for i := range len(cell) {
		switch char := cell[i]; {
		case char >= '0' && char <= '9', i == 0 && (char == '-' || char == '+'):
			continue
		case char == 'x', char == 'X', char == '_': // Only Go writes numbers with these.
			return text, 0
		case char == ',' && i > 0 && i < len(cell)-1:
			cell = cell[:i] + "." + cell[i+1:]
			if strings.Contains(cell, ",") {
				return text, 0
			}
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

// mayBeThousands reports whether the mark at a position of a number may separate thousands, as in 1,234 or 12.500.
func mayBeThousands(cell string, mark int) bool {
	const groupLen = 3
	whole, fraction := strings.TrimLeft(cell[:mark], "+-"), cell[mark+1:]
	startsGroup := whole != "" && len(whole) <= groupLen && whole[0] != '0'
	return startsGroup && len(fraction) == groupLen && !strings.ContainsAny(fraction, "eE")
}

// isExactly reports whether a float equals the integer in a cell.
func isExactly(cell string, value float64) bool {
	value = math.Abs(value)
	return value < safeFloat64 || strconv.FormatFloat(value, 'f', 0, 64) == strings.TrimLeft(cell, "+-0")
}
