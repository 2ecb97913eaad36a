package web

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"idlemesh/cli/internal/serving/apikey"
)

func TestMetricsShowAKeyOnlyWhatItMaySee(t *testing.T) {
	keys, registry := apikey.In(t.TempDir()), prometheus.NewRegistry()
	replicas := promauto.With(registry).NewGaugeVec(prometheus.GaugeOpts{Name: "replicas"}, []string{"model"})
	credits := promauto.With(registry).NewCounterVec(prometheus.CounterOpts{Name: "credits_total"}, []string{"model"})
	for _, model := range []string{"open", "secret"} {
		replicas.WithLabelValues(model).Inc()
		credits.WithLabelValues(model).Inc()
	}
	s, err := Listen("0", Config{Keys: keys, Hosts: []string{"mesh.test"}, Metrics: registry})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	series := []string{`replicas{model="open"}`, "secret", "credits_total", "go_goroutines"}
	for visible, k := range map[int]apikey.Key{
		1: {Name: "one-model", Models: []string{"open"}}, 2: {Name: "capped", Cap: 1}, 4: {Name: "operator"},
	} {
		secret, err := keys.Add(k)
		if err != nil {
			t.Fatal(err)
		}
		w, r := httptest.NewRecorder(), httptest.NewRequest("GET", "http://mesh.test/metrics", nil)
		r.Header.Set("Authorization", "Bearer "+secret)
		s.ServeHTTP(w, r)
		for i, name := range series {
			if shown := strings.Contains(w.Body.String(), name); shown != (i < visible) {
				t.Errorf("key %s sees %s: %v", k.Name, name, shown)
			}
		}
	}
}
