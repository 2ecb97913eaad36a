// Package history keeps what only a node knows of its device: when it was for sale, how full it
// was, what it drew, and how soon its owner had it back.
//
// It is a file of JSON lines for each UTC day. A crash loses the last minute.
package history

import (
	"cmp"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/policy"
)

// A Line is what happened since the line before.
type Line struct {
	At record.Millis `json:"at_ms"`
	Use
	HandBack *HandBack `json:"hand_back,omitempty"`
	// Overdue is the promise, in the line where a hand-back has just passed it.
	Overdue record.Millis `json:"overdue_ms,omitempty"`
	// Hot is the temperature, in the line where the device has become too hot.
	Hot int `json:"hot_celsius,omitempty"`
	// Celsius and Watts are the highest that sensors showed.
	Celsius int `json:"celsius,omitempty"`
	Watts   int `json:"watts,omitempty"`
}

// Use is how a device spent some time, sampled about once a second.
type Use struct {
	Offered record.Millis `json:"offered_ms,omitempty"` // for sale or at work
	Sold    record.Millis `json:"sold_ms,omitempty"`    // with a task or several
	Filled  record.Millis `json:"filled_ms,omitempty"`  // times the share of slots that were busy
	// Energy is what it drew while sold, and Electricity what that cost by the policy of the time.
	Energy      uint64        `json:"millijoules,omitempty"`
	Electricity record.Amount `json:"electricity_ucr,omitempty"`
}

// Add counts v in.
func (u *Use) Add(v Use) {
	*u = Use{u.Offered + v.Offered, u.Sold + v.Sold, u.Filled + v.Filled, u.Energy + v.Energy, u.Electricity + v.Electricity}
}

// Fill is the share of the slots on offer that were busy.
func (u Use) Fill() float64 { return float64(u.Filled) / float64(max(u.Offered, 1)) }

// KWh is the energy in kilowatt-hours.
func (u Use) KWh() float64 { return float64(u.Energy) / kWh }

// A HandBack is a device taken from running tasks. It lasts from when the node saw the reason
// until it saw that none ran.
type HandBack struct {
	At   record.Millis `json:"at_ms"`
	Took record.Millis `json:"took_ms"`
	Late bool          `json:"late"`
	Why  string        `json:"why"`
}

const (
	lineEvery  = 60_000        // ms
	maxGap     = 10_000        // ms between two sights, above which the time between is not counted
	coolAfter  = 3_600_000     // ms without too much heat, after which it is news again
	hotCelsius = 90            // where the policy has no cap
	kWh        = 3_600_000_000 // millijoules
)

// A Recorder turns sights into lines. The zero value is ready, and safe for concurrent use.
type Recorder struct {
	mu       sync.Mutex
	seen     record.Millis
	line     Line   // At is when it began
	owed     uint64 // µcredits times kWh that rounding has left
	handBack *HandBack
	hot      record.Millis
	done     []Line
}

// Observe takes a sight of a device with so many tasks running. It does not wait for the disk.
func (r *Recorder) Observe(p policy.Policy, s policy.Sight, c policy.Claim, running uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if passed := s.At - r.seen; passed < 0 || passed > maxGap {
		r.endLineLocked()
	} else if running > 0 {
		watts := uint64(cmp.Or(max(s.Watts, 0), int(p.Price.Watts)))
		r.owed += watts * uint64(passed) * uint64(p.Price.Electricity)
		r.line.Add(Use{passed, passed, passed * record.Millis(running) / record.Millis(max(p.Slots, running)), watts * uint64(passed), record.Amount(r.owed / kWh)})
		r.owed %= kWh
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

func (r *Recorder) timeHandBackLocked(promise record.Millis, c policy.Claim, running uint32) {
	waits, h := c.State == policy.Reclaimed && running > 0, r.handBack
	if h == nil {
		if waits {
			r.handBack = &HandBack{At: r.seen, Why: c.Why}
		}
		return
	}
	if h.Took = max(r.seen-h.At, 0); h.Took > promise && !h.Late {
		h.Late, r.line.Overdue = true, promise
	}
	if !waits {
		r.line.HandBack, r.handBack = h, nil
	}
}

func (r *Recorder) endLineLocked() {
	if r.line.At = r.seen; r.line != (Line{At: r.seen}) {
		r.done = append(r.done, r.line)
	}
	r.line = Line{}
}

// Take returns the lines that were ended since the last call; with last, the one that has begun too.
func (r *Recorder) Take(last bool) (lines []Line) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last {
		r.endLineLocked()
	}
	lines, r.done = r.done, nil
	return lines
}
