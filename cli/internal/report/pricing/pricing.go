// Package pricing estimates what a device can ask and earn, from a mesh's recent sales and current offers.
package pricing

import (
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// Days is the period of sales on which an Advice is based.
const Days = 7

// PerDeviceHour converts a price for an hour of the reference GPU to one for an hour of a device with the given speed.
func PerDeviceHour(rate record.Amount, speed uint32) record.Amount {
	return record.Amount(record.MulDiv(uint64(rate), uint64(max(speed, 1)), 1000))
}

// An Advice is an estimate for one device. Prices are per hour of that device, and incomes per day after the mesh's
// fee.
type Advice struct {
	Floor   record.Amount `json:"suggested_floor_ucr"`
	Highest record.Amount `json:"highest_floor_ucr"` // a new node sells nothing above it
	// Expected is the device's share of the recent payments, if work were spread over all devices by their speed.
	Expected record.Amount `json:"expected_ucr_per_day"`
	Busy     record.Amount `json:"always_busy_ucr_per_day"`
	Sales    int           `json:"sales"` // number of leases on which the estimate is based
}

// Advise suggests a floor for a device that joins the given offers. The auction pays the winner the next-best price, so
// a low floor costs little, and the suggestion is the price that nine tenths of the recent payments exceeded. Without
// sales, it is the default floor: half the reserve price, less the discount of bronze work.
func Advise(speed uint32, p record.Params, sold []sales.Sale, offers []wire.Offer) Advice {
	sum := sales.Total(slices.Clone(sold))
	if sum.Leases == 0 {
		sum.Low = record.Bronze.Discount(p.Reserve / 2)
		sum.Median = sum.Low
	}
	supply := uint64(max(speed, 1))
	for _, o := range offers {
		if o.Open && o.State != "paused" && o.Device.Rate(o.Ask) <= p.Reserve {
			supply += uint64(o.Device.Speed)
		}
	}
	net := func(a record.Amount) record.Amount {
		return record.Amount(record.MulDiv(uint64(a), 1e6-uint64(p.Fee), 1e6))
	}
	highest := market.HighestFloor(p.Reserve)
	a := Advice{Floor: PerDeviceHour(min(sum.Low, highest), speed), Highest: PerDeviceHour(highest, speed),
		Busy: net(24 * PerDeviceHour(min(sum.Median, p.Reserve), speed)), Sales: sum.Leases}
	a.Expected = min(a.Busy, net(record.Amount(record.MulDiv(uint64(sum.Paid), uint64(max(speed, 1)), Days*supply))))
	return a
}
