package provider

import (
	"strings"

	"idlemesh/ledger/record"
	"idlemesh/mesh/policy"
)

// sensorTotals accumulates a device's sensor readings since the provider started. A lease's telemetry is the difference
// between two totals.
type sensorTotals struct {
	last *policy.DeviceSensors // nil until the first reading

	samples, throttled uint32
	load, loadSamples  uint64
	energy, errors     uint64
}

// add counts one reading, taken pollInterval after the previous one.
func (t *sensorTotals) add(s *policy.DeviceSensors) {
	if s == nil {
		return
	}
	t.samples++
	if s.Throttled {
		t.throttled++
	}
	if s.Utilization != policy.Unknown {
		t.load, t.loadSamples = t.load+uint64(min(s.Utilization, 100)), t.loadSamples+1
	}
	switch {
	case s.Millijoules == policy.Unknown:
		t.energy += uint64(float64(max(s.Milliwatts, 0)) * pollInterval.Seconds())
	case t.last != nil:
		t.energy += increase(t.last.Millijoules, s.Millijoules)
	}
	if t.last != nil {
		t.errors += increase(t.last.Errors, s.Errors)
	}
	t.last = s
}

// increase returns the growth of a counter, which restarts when the driver is reloaded.
func increase(before, after int64) uint64 {
	if before == policy.Unknown {
		return 0
	}
	return uint64(max(after-before, 0))
}

// since summarises the readings after those of the earlier totals. It returns nil for a device without sensors.
func (t sensorTotals) since(earlier sensorTotals) *record.Telemetry {
	s := t.last
	if s == nil {
		return nil
	}
	x := &record.Telemetry{
		UUID: record.HashUUID(s.UUID), Driver: strings.ToValidUTF8(s.Driver[:min(len(s.Driver), record.MaxDriver)], ""),
		Samples: t.samples - earlier.samples, Throttled: t.throttled - earlier.throttled,
	}
	if n := t.loadSamples - earlier.loadSamples; n > 0 {
		x.Utilization = new(uint8((t.load - earlier.load) / n))
	}
	if x.Samples > 0 && (s.Millijoules != policy.Unknown || s.Milliwatts != policy.Unknown) {
		x.Energy = new(t.energy - earlier.energy)
	}
	if x.Samples > 0 && s.Errors != policy.Unknown {
		x.Errors = new(t.errors - earlier.errors)
	}
	return x
}

// sensorsOf returns the current totals of the device that a lease's bid describes.
func (p *Provider) sensorsOf(l *lease) sensorTotals {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.devices[l.signed.Value.Bid.Value.DeviceIndex()].sensors
}

// telemetry returns the summary for a run's receipt. An unchecked job gets none, because its tenant may run a release
// that cannot decode the field.
func (ex *executor) telemetry(r *run) *record.Telemetry {
	if r.l.job.Value.Check == record.Unchecked {
		return nil
	}
	return ex.host.sensorsOf(r.l).since(r.sensors)
}
