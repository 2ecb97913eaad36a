package trainer

import (
	"fmt"
	"io"
	"strings"
)

// These are the dimensions of the plot, in SVG units.
const (
	plotWidth, plotHeight = 640, 360
	margin                = 40
	maxPoints             = 280 // maximum number of points
)

// DrawLosses plots the training loss as SVG. For a long run, each point is the mean of several steps.
func (c *Trainer) DrawLosses(w io.Writer) error {
	points := downsample(c.Losses, maxPoints)
	top := 1.0
	for _, v := range points {
		top = max(top, v)
	}
	var line strings.Builder
	for i, v := range points {
		x := margin + float64(i)*(plotWidth-2*margin)/float64(max(1, len(points)-1))
		fmt.Fprintf(&line, "%.1f,%.1f ", x, plotHeight-margin-v*(plotHeight-2*margin)/top)
	}
	var grid strings.Builder
	for i := range 5 {
		y := plotHeight - margin - i*(plotHeight-2*margin)/4
		fmt.Fprintf(&grid, `<path d="M%d %dH%d" stroke="#ddd"/><text x="%d" y="%d" text-anchor="end">%.1f</text>`+"\n",
			margin, y, plotWidth-margin, margin-6, y+4, top*float64(i)/4)
	}
	_, err := fmt.Fprintf(w,
		`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12">
<rect width="100%%" height="100%%" fill="#fff"/>
%s<text x="%d" y="%d">loss, nats a byte</text>
<text x="%d" y="%d" text-anchor="end">step %d</text>
<polyline points="%s" fill="none" stroke="#06c" stroke-width="1.5"/>
</svg>
`, plotWidth, plotHeight, grid.String(), margin, margin-14, plotWidth-margin, plotHeight-margin+20, len(c.Losses),
		strings.TrimSpace(line.String()))
	return err
}

// downsample reduces v to at most n values by averaging.
func downsample(v []float64, n int) []float64 {
	if len(v) <= n {
		return v
	}
	out := make([]float64, n)
	for i := range out {
		from, to := i*len(v)/n, (i+1)*len(v)/n
		for _, x := range v[from:to] {
			out[i] += x / float64(to-from)
		}
	}
	return out
}
