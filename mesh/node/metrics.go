package node

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"idlemesh/ledger/record"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/wire"
)

func (n *Node) exportStatus() error {
	if n.cfg.Network.Metrics == nil {
		return nil
	}
	return n.cfg.Network.Metrics.Register(statusMetrics{n})
}

// statusMetrics is a Prometheus collector for the values that `meshctl node status` shows. It omits the metrics of
// roles that the node does not have.
type statusMetrics struct{ n *Node }

func (statusMetrics) Describe(chan<- *prometheus.Desc) {}

func (m statusMetrics) Collect(to chan<- prometheus.Metric) {
	s, _ := m.n.status(context.Background(), wire.Caller{}, wire.StatusRequest{})
	gauge := func(name, help string, v float64, labels prometheus.Labels) {
		to <- prometheus.MustNewConstMetric(prometheus.NewDesc("idlemesh_"+name, help, nil, labels),
			prometheus.GaugeValue, v)
	}
	if m.n.gateway != nil {
		gauge("gateway_jobs", "Jobs that have not ended.", float64(s.Jobs), nil)
	}
	if m.n.keeper != nil {
		gauge("keeper_entries", "Entries in this keeper's log.", float64(s.Entries),
			prometheus.Labels{"mesh": s.Mesh.String()[:12]})
		known, leads := m.n.leadership()
		gauge("keeper_has_leader", "1 if this keeper knows a leader, which needs a quorum.", oneIf(known), nil)
		gauge("keeper_is_leader", "1 if this keeper is the leader.", oneIf(leads), nil)
	}
	if o := s.Offer; o != nil {
		gauge("provider_slots", "Tasks that can run at once.", float64(o.Slots), nil)
		gauge("provider_leases", "Tasks that are running.", float64(o.Leases), nil)
		gauge("provider_ask_credits", "Minimum price of one hour of the device.",
			float64(o.Ask)/float64(record.Credit), nil)
		for state := policy.Free; state <= policy.Reclaimed; state++ {
			gauge("provider_state", "1 for the state that the device is in.",
				oneIf(state.String() == o.State), prometheus.Labels{"state": state.String()})
		}
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
