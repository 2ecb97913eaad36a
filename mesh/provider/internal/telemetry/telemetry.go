// Package telemetry sums up a device's sensor readings for the receipts of its leases.
//
// Totals are plain values, which their owner guards.
package telemetry

import (
	"strings"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/policy"
)

// Interval is the time between two readings of a sensor.
const Interval = time.Second

// Totals accumulates a device's sensor readings since the provider started. A lease's telemetry is the difference
// between two totals.
type Totals struct {
	last *policy.DeviceSensors // nil until the first reading

	samples, throttled uint32
	load, loadSamples  uint64
	energy, errors     uint64
}

// Add counts one reading, taken Interval after the previous one.
func (t *Totals) Add(s *policy.DeviceSensors) {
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
		t.energy += uint64(float64(max(s.Milliwatts, 0)) * Interval.Seconds())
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

// Since summarises the readings after those of the earlier totals. It returns nil for a device without sensors.
func (t Totals) Since(earlier Totals) *record.Telemetry {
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
