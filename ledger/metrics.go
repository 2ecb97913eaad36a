package ledger

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics holds the ledger's Prometheus metrics. None of them identifies a party.
type metrics struct {
	entries, refused, known prometheus.Counter
	commit                  prometheus.Histogram
}

func newMetrics(r prometheus.Registerer) (metrics, error) {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{
			Namespace: "idlemesh", Subsystem: "ledger", Name: name, Help: help,
		})
	}
	m := metrics{
		entries: counter("entries_total", "Entries appended."),
		refused: counter("refused_total", "Entries rejected because of a rule, signature or sequence number."),
		known:   counter("known_total", "Duplicate entries that were already in the log."),
		commit: prometheus.NewHistogram(prometheus.HistogramOpts{
			Namespace: "idlemesh", Subsystem: "ledger", Name: "commit_seconds", Help: "Time to make a batch durable.",
			Buckets: prometheus.ExponentialBuckets(0.0002, 2, 14),
		}),
	}
	if r == nil {
		return m, nil
	}
	return m, errors.Join(r.Register(m.entries), r.Register(m.refused), r.Register(m.known), r.Register(m.commit))
}

func (m metrics) observe(outs []Outcome) {
	for _, o := range outs {
		switch {
		case o.Err != nil:
			m.refused.Inc()
		case o.Known:
			m.known.Inc()
		default:
			m.entries.Inc()
		}
	}
}
