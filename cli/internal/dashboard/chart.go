package dashboard

import (
	"encoding/csv"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"idlemesh/ledger/record"
)

// A bar is one amount in a chart, with its length as a percentage of the largest.
type bar struct {
	Name    string
	Amount  record.Amount
	Percent uint64
}

func scaled(bars []bar) []bar {
	largest := record.Amount(1)
	for _, b := range bars {
		largest = max(largest, b.Amount)
	}
	for i, b := range bars {
		bars[i].Percent = record.MulDiv(uint64(b.Amount), 100, uint64(largest))
	}
	return bars
}

// A series is a named list of at least one point, whose x values ascend.
type series struct {
	name string
	x, y []float64
}

func (s series) hasWidth() bool { return s.x[0] < s.x[len(s.x)-1] }

// A curve is a line chart scaled to a 100×100 box, together with the labels for the ends of its axes.
type curve struct {
	line
	// Validation is the same metric on held-out data, on the same axes, or nil.
	Validation  *line
	From, Until string
	Low, High   float64
}

// A line is one series of a curve.
type line struct {
	Name, Points string
	Last         float64
	IsSingle     bool // it has only one point
}

// maxPoints is roughly the number of points that a screen can show.
const maxPoints = 1500

// newCurve scales a series into a curve. A second series is its validation.
func newCurve(label func(x float64) string, all ...series) curve {
	var xs, ys []float64
	for _, s := range all {
		xs, ys = append(xs, s.x...), append(ys, s.y...)
	}
	from, until := slices.Min(xs), slices.Max(xs)
	c := curve{From: label(from), Until: label(until), Low: slices.Min(ys), High: slices.Max(ys)}
	draw := func(s series) line {
		last := len(s.x) - 1
		l := line{Name: s.name, Points: "0,50 100,50", Last: s.y[last], IsSingle: last == 0}
		if c.Low == c.High || from == until {
			return l
		}
		point := func(i int) string {
			return fmt.Sprintf("%.1f,%.1f ", 100*(s.x[i]-from)/(until-from), 95-90*(s.y[i]-c.Low)/(c.High-c.Low))
		}
		var b strings.Builder
		b.WriteString(point(0)) // A single point is drawn as a line of no length.
		for i := 1; i < last; i += 1 + last/maxPoints {
			b.WriteString(point(i))
		}
		l.Points = b.String() + point(last)
		return l
	}
	c.line = draw(all[0])
	if len(all) > 1 {
		c.Validation = new(draw(all[1]))
	}
	return c
}

// splitPrefix matches the start of a metric's name that says on which data it was measured. Its group matches for
// held-out data. The page's script uses it too.
var splitPrefix = regexp.MustCompile(`^(?:(val|valid|validation|eval)|train|training)[_ /]`)

// splitOf returns a metric's name without its splitPrefix, and whether it was measured on held-out data.
func splitOf(name string) (metric string, isValidation bool) {
	match := splitPrefix.FindStringSubmatch(name)
	if match == nil {
		return name, false
	}
	return name[len(match[0]):], match[1] != ""
}

// plot returns a curve for each series that spans two values of x. A validation metric joins the curve of its training
// metric, because the gap between the two is what shows overfitting.
func plot(all []series, label func(x float64) string) (curves []curve) {
	var groups [][]series
	var validations []series
	for _, s := range all {
		if _, isValidation := splitOf(s.name); isValidation {
			validations = append(validations, s)
		} else if s.hasWidth() {
			groups = append(groups, []series{s})
		}
	}
	for _, s := range validations {
		want, _ := splitOf(s.name)
		i := slices.IndexFunc(groups, func(g []series) bool {
			metric, isValidation := splitOf(g[0].name)
			return metric == want && !isValidation && len(g) == 1
		})
		if i >= 0 {
			groups[i] = append(groups[i], s)
		} else if s.hasWidth() {
			groups = append(groups, []series{s})
		}
	}
	for _, g := range groups {
		curves = append(curves, newCurve(label, g...))
	}
	return curves
}

// formatNumber writes a count in full, and any other value with four significant digits. It uses an exponent only where
// the digits would be too many to read.
func formatNumber(v float64) string {
	const tiny, whole, huge = 1e-9, 1e3, 1e15
	switch size := math.Abs(v); {
	case size >= huge || size > 0 && size < tiny:
		return fmt.Sprintf("%.4g", v)
	case size >= whole:
		return fmt.Sprintf("%.0f", v)
	}
	rounded, _ := strconv.ParseFloat(fmt.Sprintf("%.4g", v), 64) // Every formatted number parses.
	return strconv.FormatFloat(rounded, 'f', -1, 64)
}

// curvesOf plots up to six numeric columns of a CSV file against its first column, which must increase.
func curvesOf(file string) []curve {
	rows, err := csv.NewReader(strings.NewReader(strings.TrimPrefix(file, "\ufeff"))).ReadAll()
	if err != nil || len(rows) < 3 {
		return nil
	}
	number := func(s string) (float64, bool) {
		f, err := strconv.ParseFloat(strings.TrimSpace(s), 64)
		return f, err == nil && math.Abs(f) < 1e300
	}
	var all []series
	for column := 1; column < min(len(rows[0]), 7); column++ {
		var xs, ys []float64
		for _, row := range rows[1:] {
			x, hasX := number(row[0])
			if y, hasY := number(row[column]); hasX && hasY {
				xs, ys = append(xs, x), append(ys, y)
			}
		}
		if len(xs) > 0 && slices.IsSorted(xs) {
			all = append(all, series{rows[0][column], xs, ys})
		}
	}
	return plot(all, func(x float64) string { return rows[0][0] + " " + formatNumber(x) })
}

// percent returns a part of a whole, from 0 to 100.
func percent(part, whole uint64) uint64 { return min(record.MulDiv(part, 100, max(whole, 1)), 100) }
