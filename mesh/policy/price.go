package policy

import (
	"cmp"
	"time"

	"idlemesh/ledger/record"
)

// A Price configures dynamic pricing above the floor. With the zero value the ask stays at the floor.
type Price struct {
	Ceiling     record.Amount // highest ask per device-hour
	Fill        uint32        // target utilisation of the slots in percent; zero means 70
	Electricity record.Amount // price per kWh; the ask always covers this cost
	Watts       uint32        // power draw under load, used when no sensor reports it
}

const (
	million = 1_000_000
	// askRampTime is how long the ask would take to rise from floor to ceiling if utilisation were 100 percentage
	// points above its target.
	askRampTime = 20 * 60_000 // ms
	// maxStep caps the time that one reading accounts for, for example after the machine was suspended.
	maxStep = 10_000 // ms
)

// Demand is the state of a node's price controller. The zero value starts at the floor.
type Demand struct {
	// Levels holds, for each hour of the week starting on Sunday, the last position of the ask between floor and
	// ceiling, in ppm. An hour without an entry starts from the Level field.
	Levels     map[int]int64 `cbor:"1,keyasint,omitempty"`
	Level      int64         `cbor:"2,keyasint"`
	At         record.Millis `cbor:"3,keyasint"`
	Milliwatts int64         `cbor:"4,keyasint"` // moving average of the power draw under load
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

// Learn updates the demand estimate d from one sensor reading, taken while the device is for sale and has the given
// number of busy slots. The ask rises while utilisation is above the target in Price.Fill, and falls while it is
// below.
func (p Policy) Learn(d *Demand, s SensorReading, busy uint32) {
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

// Least returns the minimum ask: the floor, or the cost of an hour's electricity if that is higher.
func (p Policy) Least(d Demand) record.Amount {
	milliwatts := cmp.Or(uint64(max(d.Milliwatts, 0)), uint64(p.Price.Watts)*1000)
	return max(p.Floor, record.Amount(record.MulDiv(uint64(p.Price.Electricity), milliwatts, million)))
}

// Ask returns the current asking price per device-hour.
func (p Policy) Ask(d Demand, now record.Millis) record.Amount {
	least := p.Least(d)
	_, level := p.level(d, now)
	return least + record.Amount(record.MulDiv(uint64(max(p.Price.Ceiling, least)-least), uint64(level), million))
}
