package web

import (
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"idlemesh/cli/internal/serving/apikey"
)

// metrics serves /metrics. A key with a spend cap or a list of models belongs to a customer and not to the operator, so
// it sees only the gauges of the models that it may use. Counters and histograms would reveal what other keys have
// spent, and the remaining series describe the operator's machine.
func (s *Server) metrics(w http.ResponseWriter, r *http.Request) {
	var visible prometheus.Gatherer = s.cfg.Metrics
	if k := KeyOf(r); k.Cap > 0 || len(k.Models) > 0 {
		visible = prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
			all, err := s.cfg.Metrics.Gather()
			return modelGauges(all, k), err
		})
	}
	promhttp.HandlerFor(visible, promhttp.HandlerOpts{}).ServeHTTP(w, r)
}

func modelGauges(all []*dto.MetricFamily, k apikey.Key) []*dto.MetricFamily {
	allowed := func(l *dto.LabelPair) bool { return l.GetName() == "model" && k.Allows(l.GetValue()) }
	return slices.DeleteFunc(all, func(f *dto.MetricFamily) bool {
		f.Metric = slices.DeleteFunc(f.Metric, func(m *dto.Metric) bool { return !slices.ContainsFunc(m.Label, allowed) })
		return f.GetType() != dto.MetricType_GAUGE || len(f.Metric) == 0
	})
}
