package dashboard

import (
	"fmt"
	"math"
	"net/http"
	"strconv"

	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// metrics plots the metrics that the task selected by ?task= has reported so far.
func metrics(r *http.Request, cl *client.Client) (any, error) {
	j, err := findJob(r, cl)
	if err != nil {
		return nil, err
	}
	shard, _ := strconv.ParseUint(r.FormValue("task"), 10, 32) // The default is task 0.
	all, err := cl.Metrics(r.Context(), j.Job, uint32(shard))
	return curvesOfSeries(all), err
}

// curvesOfSeries plots each metric that has been reported at two steps. The series come from a provider, so points that
// are out of order or too large to scale are left out.
func curvesOfSeries(all []wire.Series) []curve {
	var valid []series
	for _, s := range all[:min(len(all), wire.MaxSeries)] {
		var xs, ys []float64
		for _, p := range s.Points {
			x := float64(p.Step)
			if math.Abs(p.Value) < 1e300 && (len(xs) == 0 || x >= xs[len(xs)-1]) {
				xs, ys = append(xs, x), append(ys, p.Value)
			}
		}
		if len(xs) > 0 {
			valid = append(valid, series{s.Name, xs, ys})
		}
	}
	return plot(valid, stepLabel)
}

func stepLabel(step float64) string { return fmt.Sprintf("step %.0f", step) }
