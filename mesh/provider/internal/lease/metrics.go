package lease

import (
	"cmp"
	"context"
	"math"
	"slices"

	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

const (
	maxMetricName = 256 // bytes
	// endedWithMetrics is the number of ended leases that keep their metrics.
	endedWithMetrics = 32
)

// A series holds evenly spaced values of one metric, followed by the latest.
type series struct {
	name    string
	points  []wire.Point
	latest  wire.Point
	reports uint64
	stride  uint64 // reports for each point
}

// add records a metric's value. A step of zero stands for the number of earlier reports. Whenever the series reaches
// wire.MaxPoints, it drops every other point and halves its sampling rate, so it always spans the whole run.
func (s *series) add(step uint64, value float64) {
	s.latest = wire.Point{Step: cmp.Or(step, s.reports), Value: value}
	if s.reports%s.stride == 0 {
		s.points = append(s.points, s.latest)
	}
	s.reports++
	if len(s.points) < wire.MaxPoints {
		return
	}
	for i := range wire.MaxPoints / 2 {
		s.points[i] = s.points[2*i]
	}
	s.points = s.points[:wire.MaxPoints/2]
	s.stride *= 2
}

func (s *series) sample() wire.Series {
	points := slices.Clone(s.points)
	if points[len(points)-1] != s.latest {
		points = append(points, s.latest)
	}
	return wire.Series{Name: s.name, Points: points}
}

// RecordMetric adds a metric event, which comes from an untrusted worker, to the lease's series.
func (l *Lease) RecordMetric(e sandbox.Event) {
	if len(e.Text) > maxMetricName || math.IsNaN(e.Value) || math.IsInf(e.Value, 0) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.feed.metrics, func(s *series) bool { return s.name == e.Text })
	if i < 0 {
		i = len(l.feed.metrics)
		if i == wire.MaxSeries {
			return
		}
		l.feed.metrics = append(l.feed.metrics, &series{name: e.Text, stride: 1})
	}
	l.feed.metrics[i].add(e.Done, e.Value)
}

// dropOldMetricsLocked is called for each lease that ends, and frees the metrics of one that ended earlier.
func (t *Table) dropOldMetricsLocked() {
	i := len(t.ended) - 1 - endedWithMetrics
	if i < 0 {
		return
	}
	if l := t.all[t.ended[i]]; l != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.feed.metrics = nil
	}
}

func (s *Server) leaseMetrics(
	_ context.Context, c wire.Caller, q wire.LeaseQuery,
) (rep wire.MetricsReply, _ error) {
	l := s.leases.Find(q.Lease)
	if l == nil {
		return rep, wire.Refuse(wire.NotFound, "metrics: this node has no such lease")
	}
	if !l.IsParty(c.ID) {
		return rep, wire.Refuse(wire.Denied, "metrics: the lease belongs to another gateway")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, metric := range l.feed.metrics {
		rep.Series = append(rep.Series, metric.sample())
	}
	return rep, nil
}
