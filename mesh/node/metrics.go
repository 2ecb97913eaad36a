package node

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway"
	"idlemesh/mesh/provider/policy"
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
		to <- metric(prometheus.GaugeValue, name, help, v, labels)
	}
	problems := m.n.Problems()
	for _, kind := range wire.ProblemKinds() {
		gauge("problem", "1 while the node has a problem of this kind; see meshctl node status.",
			oneIf(slices.ContainsFunc(problems, func(p wire.Problem) bool { return p.Kind == kind })),
			prometheus.Labels{"kind": string(kind)})
	}
	free, stats := m.n.currentUsage()
	gauge("disk_free_bytes", "Free space on the file system of the node's directory.", float64(free), nil)
	gauge("clock_offset_seconds", "How far the system clock is ahead of the peers' clocks.",
		time.Duration(m.n.clockCheck.offset.Load()).Seconds(), nil)
	if m.n.gateway != nil {
		gauge("gateway_jobs", "Jobs that have not ended.", float64(s.Jobs), nil)
		collectGateway(to, stats)
		to <- metric(prometheus.CounterValue, "gateway_shed_total", "Submissions refused because too many jobs wait.",
			float64(m.n.gateway.Shed()), nil)
	}
	if m.n.keeper != nil {
		gauge("keeper_entries", "Entries in this keeper's log.", float64(s.Entries),
			prometheus.Labels{"mesh": s.Mesh.String()[:12]})
		m.collectKeeper(to)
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

func collectGateway(to chan<- prometheus.Metric, s gateway.Stats) {
	to <- metric(prometheus.GaugeValue, "gateway_queued_tasks", "Tasks that wait for a slot.", float64(s.Queued), nil)
	to <- metric(prometheus.GaugeValue, "gateway_providers", "Providers with an advert.", float64(s.Providers), nil)
	for why := record.Finished; why <= record.Unaffordable; why++ {
		to <- metric(prometheus.CounterValue, "gateway_jobs_ended_total", "Supervised jobs that have ended.",
			float64(s.Ended[why]), prometheus.Labels{"reason": why.String()})
	}
	checks := append(s.Checks[:], s.Unproven)
	for result := record.CheckPassed; result <= record.CheckUnproven; result++ {
		to <- metric(prometheus.CounterValue, "gateway_checks_total", "Checks of results that this gateway has recorded.",
			float64(checks[result]), prometheus.Labels{"result": result.String()})
	}
}

// collectKeeper asks the other keepers for their state, which takes a second if one is down.
func (m statusMetrics) collectKeeper(to chan<- prometheus.Metric) {
	gauge := func(name, help string, v float64) { to <- metric(prometheus.GaugeValue, "keeper_"+name, help, v, nil) }
	var members, up float64
	var longest uint64
	_ = m.n.keepers(context.Background(), wire.Caller{}, wire.QuorumRequest{}, func(k wire.KeeperInfo) error {
		members, up, longest = members+1, up+oneIf(k.Up && k.Votes), max(longest, k.Size)
		return nil
	})
	known, leads := m.n.leadership()
	gauge("has_leader", "1 if this keeper knows a leader, which needs a quorum.", oneIf(known))
	gauge("is_leader", "1 if this keeper is the leader.", oneIf(leads))
	gauge("members", "Keepers of the mesh.", members)
	gauge("voters_up", "Voting keepers that this keeper can reach, including itself.", up)
	gauge("quorum", "Keepers that must sign a tree head.", float64(max(m.n.current().Quorum, 1)))
	gauge("lag_entries", "Entries that another keeper has and this one lacks.",
		float64(longest-min(longest, m.n.keeper.Size())))
	if m.n.cfg.Backups != "" {
		gauge("backup_timestamp_seconds", "Time of the newest scheduled backup.", float64(m.n.tasks.backedUp.Load()))
	}
}

func metric(kind prometheus.ValueType, name, help string, v float64, labels prometheus.Labels) prometheus.Metric {
	return prometheus.MustNewConstMetric(prometheus.NewDesc("idlemesh_"+name, help, nil, labels), kind, v)
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
