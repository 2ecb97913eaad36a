package replica

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"idlemesh/gpu/model/protocol"
)

type metrics struct {
	written, prompts, credits, moves *prometheus.CounterVec
	replicas, waiting, running       *prometheus.GaugeVec
	first                            *prometheus.HistogramVec
}

func newMetrics(r prometheus.Registerer) metrics {
	const prefix = "idlemesh_serve_"
	with, model := promauto.With(r), []string{"model"}
	counter := func(name, help string) *prometheus.CounterVec {
		return with.NewCounterVec(prometheus.CounterOpts{Name: prefix + name, Help: help}, model)
	}
	gauge := func(name, help string) *prometheus.GaugeVec {
		return with.NewGaugeVec(prometheus.GaugeOpts{Name: prefix + name, Help: help}, model)
	}
	return metrics{
		written:  counter("completion_tokens_total", "Tokens generated."),
		prompts:  counter("prompt_tokens_total", "Prompt tokens processed."),
		credits:  counter("credits_total", "Credits charged to requests."),
		moves:    counter("moves_total", "Completions that were moved off a replica to resume later."),
		replicas: gauge("replicas", "Healthy replicas."),
		waiting:  gauge("waiting", "Completions waiting in the queue."),
		running:  gauge("running", "Completions running on replicas."),
		first: with.NewHistogramVec(prometheus.HistogramOpts{Name: prefix + "first_token_seconds",
			Help:    "Time from a request to its first token.",
			Buckets: prometheus.ExponentialBuckets(0.002, 2, 16)}, model),
	}
}

func (m metrics) count(st *stream, ev Event) {
	name := ev.Model.Name
	m.credits.WithLabelValues(name).Add(ev.Cost.Credits())
	if st.ended {
		return
	}
	if ev.Seen > st.seen {
		m.prompts.WithLabelValues(name).Add(float64(ev.Seen - st.seen))
	}
	if ev.Kind == protocol.Wrote {
		m.written.WithLabelValues(name).Inc()
		if len(st.Written) == 0 {
			m.first.WithLabelValues(name).Observe(time.Since(st.group.began).Seconds())
		}
	}
}

func (m metrics) gaugeLocked(s *service) {
	m.replicas.WithLabelValues(s.model.Name).Set(float64(s.count((*replica).healthy)))
	m.waiting.WithLabelValues(s.model.Name).Set(float64(len(s.waiting)))
	m.running.WithLabelValues(s.model.Name).Set(float64(s.running()))
}
