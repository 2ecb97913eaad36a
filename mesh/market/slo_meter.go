package market

import (
	"maps"
	"math/bits"
	"slices"

	"idlemesh/ledger/record"
)

// A Meter measures how well a reserved node meets its service-level objectives. The node is assumed to be available
// during any time that was not observed.
type Meter struct {
	Down    record.Millis `cbor:"1,keyasint"`
	Longest record.Millis `cbor:"2,keyasint"` // longest time that a task waited while the node was idle
	// Calls is a histogram of call durations, which are rounded down to 6 significant bits.
	Calls map[record.Millis]uint64 `cbor:"3,keyasint"`

	waited record.Millis
}

// Pass adds one observed time interval to the meter. The interval is downtime if the device was unavailable. It is
// also downtime if a task has been waiting to start for longer than startWithin, even if the node claims to be
// available.
func (m *Meter) Pass(span record.Millis, available, waiting bool, startWithin record.Millis) {
	m.waited += span
	if !waiting {
		m.waited = 0
	}
	if !available || startWithin > 0 && m.waited > startWithin {
		m.Down += span
	}
	m.Longest = max(m.Longest, m.waited)
}

// Call records the duration of a call to a service.
func (m *Meter) Call(took record.Millis) {
	if m.Calls == nil {
		m.Calls = map[record.Millis]uint64{}
	}
	coarse := max(bits.Len64(uint64(took))-6, 0)
	m.Calls[took>>coarse<<coarse]++
}

// Measured returns the service levels achieved over the window w.
func (m *Meter) Measured(w record.Window) record.Objectives {
	length := w.Until - w.From
	o := record.Objectives{
		Availability: uint32(record.MulDiv(uint64(max(length-m.Down, 0)), ppm, uint64(length))), StartWithin: m.Longest,
	}
	var all, faster uint64
	for _, n := range m.Calls {
		all += n
	}
	for _, o.P95 = range slices.Sorted(maps.Keys(m.Calls)) {
		if faster += m.Calls[o.P95]; 100*faster >= 95*all {
			break
		}
	}
	return o
}
