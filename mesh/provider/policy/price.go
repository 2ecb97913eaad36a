package policy

import (
	"cmp"
	"time"

	"idlemesh/ledger/record"
)

// A Price configures dynamic pricing. With the zero value, the asking price always equals the owner's minimum price.
type Price struct {
	Ceiling record.Amount // highest ask per device-hour
	Fill    uint32        // target utilisation of the slots in percent; zero means 70
	// Electricity is the price per kWh. The asking price never falls below the cost of electricity.
	Electricity record.Amount
	Watts       uint32 // power draw under load, used when no sensor reports it
}

const (
	million = 1_000_000
	// askRampTime sets how fast the asking price changes. If utilisation were 100 percentage points above the target,
	// the price would rise from the floor to the ceiling in this time.
	askRampTime = 20 * 60_000 // ms
	// maxStep caps the elapsed time used in one price update, so that a long gap such as a suspend cannot cause a
	// jump.
	maxStep = 10_000 // ms
	// The default price of gold work falls from the first of these shares of the mesh's maximum price to the second,
	// within maxIdle of idle time.
	highestDefault, lowestDefault = 500_000, 100_000 // ppm
	maxIdle                       = 24 * 3_600_000   // ms
)

// Demand is the state of a node's price controller. The zero value starts at the floor.
type Demand struct {
	// Levels stores the most recent price level for each hour of the week, counted from Sunday. A level runs from 0
	// (the minimum price) to 1,000,000 (the maximum price). For an hour that has no entry, the Level field is used.
	Levels     map[int]int64 `cbor:"1,keyasint,omitempty"`
	Level      int64         `cbor:"2,keyasint"`
	At         record.Millis `cbor:"3,keyasint"`
	Milliwatts int64         `cbor:"4,keyasint"` // moving average of the power draw under load
	// Idle is the device's idle time minus its busy time, clamped to between zero and a day. It lowers the default floor.
	Idle record.Millis `cbor:"5,keyasint,omitempty"`
}

// InMesh returns the policy with its default floor worked out, for a device in a mesh with the given maximum price per
// hour of reference-GPU work. A floor that the owner has named stays, even if it is zero. Like every ask, the floor is
// the price of bronze work.
func (p Policy) InMesh(maxPrice record.Amount, device record.Device, d Demand) Policy {
	if !p.DefaultFloor {
		return p
	}
	share := highestDefault - (highestDefault-lowestDefault)*uint64(min(max(d.Idle, 0), maxIdle))/maxIdle
	maxPrice = record.Bronze.Discount(maxPrice)
	p.Floor = record.Amount(record.MulDiv(uint64(maxPrice), share*uint64(max(device.Speed, 1)), million*1000))
	if p.Price.Ceiling > 0 {
		p.Floor = min(p.Floor, p.Price.Ceiling)
	}
	return p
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

// Learn updates the demand estimate d from a sensor reading and the number of busy slots. Call it only while the
// device is for sale. The asking price rises while utilisation is above the target (Price.Fill) and falls while
// utilisation is below the target.
func (p Policy) Learn(d *Demand, s SensorReading, busy uint32) {
	hour, level := p.level(*d, s.At)
	step, slots := int64(min(max(s.At-d.At, 0), maxStep)), max(p.Slots, 1)
	excess := int64(min(busy, slots))*million/int64(slots) - int64(cmp.Or(p.Price.Fill, 70))*million/100
	d.At, d.Level = s.At, min(max(level+excess*step/askRampTime, 0), million)
	if d.Levels == nil {
		d.Levels = map[int]int64{}
	}
	d.Levels[hour] = d.Level
	if busy > 0 {
		d.Idle = max(d.Idle-record.Millis(step), 0)
	} else {
		d.Idle = min(d.Idle+record.Millis(step), maxIdle)
	}
	now := int64(s.Watts) * 1000
	if busy > 0 && s.Watts > 0 {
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
