package policy

import (
	"cmp"
	"time"

	"idlemesh/ledger/record"
)

// A Price lets the ask move above the floor. With the zero value it stays there.
type Price struct {
	Ceiling     record.Amount // per hour of the device, up to which the ask follows demand
	Fill        uint32        // percent of the slots that should be busy; zero means 70
	Electricity record.Amount // per kWh; the ask covers it
	Watts       uint32        // that the device draws at work, until a sensor tells
}

const (
	million = 1_000_000
	// askRampTime is how long the ask would take from floor to ceiling with the fill 100 points above its aim.
	askRampTime = 20 * 60_000 // ms
	// maxStep is the most time that one look counts for, as after a machine has slept.
	maxStep = 10_000 // ms
)

// Demand is what a node has learned of its market. The zero value knows nothing.
type Demand struct {
	// Levels say for each hour of the week, from Sunday, where between floor and ceiling the ask
	// last stood, in ppm. An hour that was never sold begins with Level.
	Levels     map[int]int64 `cbor:"1,keyasint,omitempty"`
	Level      int64         `cbor:"2,keyasint"`
	At         record.Millis `cbor:"3,keyasint"`
	Milliwatts int64         `cbor:"4,keyasint"` // at work, over the last minutes
}

func (p Policy) level(d Demand, at record.Millis) (hour int, level int64) {
	t := at.Time().In(cmp.Or(p.Zone, time.UTC))
	hour = int(t.Weekday())*24 + t.Hour()
	level, known := d.Levels[hour]
	if !known {
		level = d.Level
	}
	return hour, min(max(level, 0), million)
}

// Learn takes a sight of a device that is for sale and has so many slots busy. The ask rises
// while more are than Price.Fill wants, and falls while fewer are.
func (p Policy) Learn(d *Demand, s Sight, busy uint32) {
	hour, level := p.level(*d, s.At)
	step, slots := int64(min(max(s.At-d.At, 0), maxStep)), max(p.Slots, 1)
	excess := int64(min(busy, slots))*million/int64(slots) - int64(cmp.Or(p.Price.Fill, 70))*million/100
	d.At, d.Level = s.At, min(max(level+excess*step/askRampTime, 0), million)
	if d.Levels == nil {
		d.Levels = map[int]int64{}
	}
	d.Levels[hour] = d.Level
	if now := int64(s.Watts) * 1000; busy > 0 && s.Watts > 0 {
		d.Milliwatts = (cmp.Or(d.Milliwatts, now)*(120_000-step) + now*step) / 120_000
	}
}

// Least is the floor, or what an hour's electricity costs if that is more.
func (p Policy) Least(d Demand) record.Amount {
	milliwatts := cmp.Or(uint64(max(d.Milliwatts, 0)), uint64(p.Price.Watts)*1000)
	return max(p.Floor, record.Amount(record.MulDiv(uint64(p.Price.Electricity), milliwatts, million)))
}

// Ask is what the owner asks for an hour of the device.
func (p Policy) Ask(d Demand, now record.Millis) record.Amount {
	least := p.Least(d)
	_, level := p.level(d, now)
	return least + record.Amount(record.MulDiv(uint64(max(p.Price.Ceiling, least)-least), uint64(level), million))
}
