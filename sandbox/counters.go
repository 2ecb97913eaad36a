package sandbox

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

// counters holds a pool's Prometheus counters.
type counters struct {
	runs    *prometheus.CounterVec // labelled by end reason
	started prometheus.Counter
	lost    prometheus.Counter
}

func newCounters(reg prometheus.Registerer) counters {
	c := counters{
		runs: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "idlemesh_sandbox_runs_total", Help: "Finished runs, by end reason."}, []string{"end"}),
		started: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "idlemesh_sandbox_workers_started_total", Help: "Worker processes started."}),
		lost: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "idlemesh_sandbox_workers_lost_total", Help: "Worker processes that crashed or were killed."}),
	}
	if reg != nil {
		for _, m := range []prometheus.Collector{c.runs, c.started, c.lost} {
			var twice prometheus.AlreadyRegisteredError
			if err := reg.Register(m); err != nil && !errors.As(err, &twice) {
				panic(err) // a metric name or label above is malformed
			}
		}
	}
	return c
}
