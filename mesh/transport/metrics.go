package transport

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics holds an endpoint's Prometheus counters.
type metrics struct {
	opened, served     prometheus.Counter
	dialOK, dialFailed prometheus.Counter
}

func newMetrics(e *Endpoint, r prometheus.Registerer) (metrics, error) {
	streams := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "idlemesh_mesh_streams_total", Help: "Streams opened here or by peers.",
	}, []string{"by"})
	dials := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "idlemesh_mesh_dials_total", Help: "Connections dialled.",
	}, []string{"result"})
	conns := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "idlemesh_mesh_connections", Help: "Connections that are open.",
	}, e.connCount)
	m := metrics{
		streams.WithLabelValues("self"), streams.WithLabelValues("peer"),
		dials.WithLabelValues("ok"), dials.WithLabelValues("failed"),
	}
	if r == nil {
		return m, nil
	}
	return m, errors.Join(r.Register(streams), r.Register(dials), r.Register(conns))
}

func (m metrics) countDial(err error) {
	if err != nil {
		m.dialFailed.Inc()
		return
	}
	m.dialOK.Inc()
}

func (e *Endpoint) connCount() float64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	n := 0
	for _, list := range e.conns {
		n += len(list)
	}
	return float64(n)
}
