// Package history records device statistics that only the node itself knows: when the device was for sale, its
// utilisation and power draw, and how quickly it was handed back to its owner.
//
// The history is one JSON Lines file per UTC day. A crash loses at most the last minute. A Recorder is safe for
// concurrent use.
package history

import (
	"cmp"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/policy"
)

// A Line summarises the interval since the previous line.
type Line struct {
	At record.Millis `json:"at_ms"`
	// Device names the device if the node has several. Their lines are independent, so sums count device time.
	Device string `json:"device,omitempty"`
	Use
	HandBack *HandBack `json:"hand_back,omitempty"`
	// Overdue holds the time limit for returning the device to its owner, if the node has exceeded that limit. Only the
	// first Line recorded after the limit has passed sets this field.
	Overdue record.Millis `json:"overdue_ms,omitempty"`
	// Hot is the temperature in °C. It is set only in the line in which the device starts to overheat.
	Hot int `json:"hot_celsius,omitempty"`
	// Celsius and Watts are the highest sensor readings in the interval.
	Celsius int `json:"celsius,omitempty"`
	Watts   int `json:"watts,omitempty"`
}

// Use is a device's usage over an interval, sampled about once a second.
type Use struct {
	Offered record.Millis `json:"offered_ms,omitempty"` // time for sale or running tasks
	Sold    record.Millis `json:"sold_ms,omitempty"`    // time with at least one task running
	Filled  record.Millis `json:"filled_ms,omitempty"`  // Sold, weighted by the fraction of busy slots
	// Energy is the energy used while tasks ran. Electricity is its cost at the price configured at that time.
	Energy      uint64        `json:"millijoules,omitempty"`
	Electricity record.Amount `json:"electricity_ucr,omitempty"`
}

// Add adds v to u.
func (u *Use) Add(v Use) {
	*u = Use{
		u.Offered + v.Offered, u.Sold + v.Sold, u.Filled + v.Filled, u.Energy + v.Energy, u.Electricity + v.Electricity,
	}
}

// Fill returns the utilisation: the fraction of offered slot time that was busy.
func (u Use) Fill() float64 { return float64(u.Filled) / float64(max(u.Offered, 1)) }

// KWh is the energy in kilowatt-hours.
func (u Use) KWh() float64 { return float64(u.Energy) / kWh }

// A HandBack records one return of the device to its owner. Took is the time from the decision to reclaim the device
// until the last task stopped.
type HandBack struct {
	At   record.Millis `json:"at_ms"`
	Took record.Millis `json:"took_ms"`
	Late bool          `json:"late"`
	Why  string        `json:"why"`
}

const (
	lineEvery = 60_000 // ms between lines
	maxGap    = 10_000 // ms; longer gaps between readings are not counted
	// coolAfter is how long the device must stay cool before overheating is reported again, in ms.
	coolAfter  = 3_600_000
	hotCelsius = 90            // threshold if the policy sets no temperature cap
	kWh        = 3_600_000_000 // millijoules per kWh
)

// A Recorder aggregates sensor readings into lines. The zero value is ready to use and is safe for concurrent use.
type Recorder struct {
	mu            sync.Mutex
	seen          record.Millis
	line          Line   // line in progress; At is its start time
	costRemainder uint64 // rounding remainder of the electricity cost, in µcredits times the kWh constant
	handBack      *HandBack
	hot           record.Millis
	done          []Line
}

// Observe records a sensor reading and the number of running tasks. It does no disk I/O.
func (r *Recorder) Observe(p policy.Policy, s policy.SensorReading, c policy.DeviceState, running uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if passed := s.At - r.seen; passed < 0 || passed > maxGap {
		r.endLineLocked()
	} else if running > 0 {
		watts := uint64(cmp.Or(max(s.Watts, 0), int(p.Price.Watts)))
		r.costRemainder += watts * uint64(passed) * uint64(p.Price.Electricity)
		r.line.Add(Use{
			passed, passed, passed * record.Millis(running) / record.Millis(max(p.Slots, running)),
			watts * uint64(passed), record.Amount(r.costRemainder / kWh),
		})
		r.costRemainder %= kWh
	} else if c.State == policy.Free {
		r.line.Offered += passed
	}
	r.seen, r.line.At = s.At, cmp.Or(r.line.At, s.At)
	r.line.Celsius, r.line.Watts = max(r.line.Celsius, s.Celsius), max(r.line.Watts, s.Watts)
	if s.Celsius > cmp.Or(p.Presence.MaxCelsius, hotCelsius) {
		if s.At-r.hot > coolAfter {
			r.line.Hot = s.Celsius
		}
		r.hot = s.At
	}
	r.timeHandBackLocked(cmp.Or(p.HandBack, policy.HandBack), c, running)
	if l := r.line; l.HandBack != nil || l.Overdue > 0 || l.Hot > 0 || s.At-l.At >= lineEvery {
		r.endLineLocked()
	}
}

func (r *Recorder) timeHandBackLocked(deadline record.Millis, c policy.DeviceState, running uint32) {
	waits, h := c.State == policy.Reclaimed && running > 0, r.handBack
	if h == nil {
		if waits {
			r.handBack = &HandBack{At: r.seen, Why: c.Why}
		}
		return
	}
	if h.Took = max(r.seen-h.At, 0); h.Took > deadline && !h.Late {
		h.Late, r.line.Overdue = true, deadline
	}
	if !waits {
		r.line.HandBack, r.handBack = h, nil
	}
}

func (r *Recorder) endLineLocked() {
	r.line.At = r.seen
	if r.line != (Line{At: r.seen}) {
		r.done = append(r.done, r.line)
	}
	r.line = Line{}
}

// Take returns the lines completed since the previous call. If the "last" parameter is true, it also ends and returns
// the current line.
func (r *Recorder) Take(last bool) (lines []Line) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last {
		r.endLineLocked()
	}
	lines, r.done = r.done, nil
	return lines
}

// Combine returns the machine's sensor readings over time. Each line of a node with several devices gets the highest
// temperature and the total power among the devices' latest lines.
func Combine(lines []Line) []Line {
	lines, latest := slices.Clone(lines), map[string]Line{}
	for i, l := range lines {
		if l.Device == "" {
			continue
		}
		latest[l.Device] = l
		for _, other := range latest {
			if other.Device != l.Device && l.At-other.At < 2*lineEvery {
				lines[i].Celsius, lines[i].Watts = max(lines[i].Celsius, other.Celsius), lines[i].Watts+other.Watts
			}
		}
	}
	return lines
}
