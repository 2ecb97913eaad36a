package dashboard

import (
	"encoding/csv"
	"fmt"
	"math"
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

// A curve is a line chart scaled to a 100×100 box, together with the labels for the ends of its axes.
type curve struct {
	Name, Points, From, Until string
	Low, High, Last           float64
}

// maxPoints is roughly the number of points that a screen can show.
const maxPoints = 1500

// newCurve scales points into a curve. It needs at least one point, and x must be ascending.
func newCurve(name string, x, y []float64, label func(x float64) string) curve {
	last := len(x) - 1
	c := curve{
		Name: name, From: label(x[0]), Until: label(x[last]), Low: slices.Min(y), High: slices.Max(y), Last: y[last],
	}
	if c.Low == c.High || x[0] == x[last] {
		c.Points = "0,50 100,50"
		return c
	}
	var b strings.Builder
	for i := 0; i <= last; i += 1 + last/maxPoints {
		fmt.Fprintf(&b, "%.1f,%.1f ", 100*(x[i]-x[0])/(x[last]-x[0]), 95-90*(y[i]-c.Low)/(c.High-c.Low))
	}
	c.Points = b.String()
	return c
}

// curvesOf plots up to six numeric columns of a CSV file against its first column, which must increase.
func curvesOf(file string) (curves []curve) {
	rows, err := csv.NewReader(strings.NewReader(strings.TrimPrefix(file, "\ufeff"))).ReadAll()
	if err != nil || len(rows) < 3 {
		return nil
	}
	number := func(s string) (float64, bool) {
		f, err := strconv.ParseFloat(strings.TrimSpace(s), 64)
		return f, err == nil && math.Abs(f) < 1e300
	}
	for column := 1; column < min(len(rows[0]), 7); column++ {
		var xs, ys []float64
		for _, row := range rows[1:] {
			x, hasX := number(row[0])
			if y, hasY := number(row[column]); hasX && hasY {
				xs, ys = append(xs, x), append(ys, y)
			}
		}
		if len(xs) > 1 && slices.IsSorted(xs) && xs[0] < xs[len(xs)-1] {
			curves = append(curves, newCurve(rows[0][column], xs, ys, func(x float64) string {
				return fmt.Sprintf("%s %g", rows[0][0], x)
			}))
		}
	}
	return curves
}

// percent returns a part of a whole, from 0 to 100.
func percent(part, whole uint64) uint64 { return min(record.MulDiv(part, 100, max(whole, 1)), 100) }
