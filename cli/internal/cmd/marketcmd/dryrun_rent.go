package marketcmd

import (
	"cmp"
	"context"
	"fmt"
	"math"

	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// A rentQuote estimates what a job's tasks pay while they wait.
type rentQuote struct {
	Low  record.Amount `json:"low_ucr_per_hour"`
	High record.Amount `json:"high_ucr_per_hour"`
	// Applies says whether "work" or "rent" is expected to set the price.
	Applies string `json:"applies"`
	// BreakEven is the device utilisation, in ppm, above which a task's work exceeds its rent on the best node.
	BreakEven uint64 `json:"break_even_ppm"`
}

// quoteRent returns the rent on the nodes that are likely to win the job's tasks, or nil if there is none.
func quoteRent(
	ctx context.Context, cl *client.Client, r client.Request, q wire.QuoteReply, offers []wire.NodeOffer,
) (*rentQuote, error) {
	if q.High == 0 {
		return nil, nil
	}
	p, err := cl.Params(ctx)
	if err != nil || !p.Rent.Charged() {
		return nil, err
	}
	nodes := map[record.NodeID]wire.NodeInfo{}
	for n, err := range cl.Nodes(ctx) {
		if err != nil {
			return nil, err
		}
		nodes[n.ID] = n
	}
	v, left := rentQuote{Low: math.MaxUint64, Applies: ledgerview.ForWork}, max(r.Shards, 1)
	if r.Service {
		v.Applies = ledgerview.ForRent
	}
	terms := record.Job{Tier: r.Tier, Needs: r.Needs, Limits: r.Limits}
	for _, o := range offers {
		if len(o.Why) > 0 || left == 0 {
			continue
		}
		slots := slotsOf(nodes[o.Node], o)
		rent := p.Rent.For(terms, o.Device, slots)
		full := uint64(o.Device.Speed) * 1000 * uint64(r.Needs.DeviceCount())
		v.BreakEven = cmp.Or(v.BreakEven, record.MulDiv(uint64(rent), 1e6, max(full+uint64(rent), 1)))
		v.Low, v.High = min(v.Low, rent.Hourly(q.Low)), max(v.High, rent.Hourly(q.High))
		left -= min(left, slots)
	}
	if v.High == 0 {
		return nil, nil
	}
	return &v, nil
}

// DescribeRent says what a service with the given terms would pay while it waits for requests.
func DescribeRent(ctx context.Context, cl *client.Client, r client.Request) (string, error) {
	offers, err := cl.Offers(ctx, r)
	if err != nil {
		return "", err
	}
	if len(offers) == 0 || len(offers[0].Why) > 0 {
		return "unknown, because no device with this much memory is free", nil
	}
	q, err := cl.Quote(ctx, r)
	if err != nil {
		return "", err
	}
	rent, err := quoteRent(ctx, cl, r, q, offers)
	if rent == nil {
		return "none", err
	}
	return priceRange(rent.Low, rent.High) + " cr per hour that it is loaded and idle", nil
}

// slotsOf returns the number of slots of the device that an offer is for.
func slotsOf(n wire.NodeInfo, o wire.NodeOffer) uint32 {
	if len(o.Devices) > 0 && o.Devices[0] > 0 && o.Devices[0] <= len(n.More) {
		return n.More[o.Devices[0]-1].Slots
	}
	return n.Offer.Slots
}

func (v *rentQuote) priceText() string {
	if v == nil {
		return ""
	}
	return priceRange(v.Low, v.High) + " cr per hour that a task sleeps or waits for requests"
}

func (v *rentQuote) basisText() string {
	switch {
	case v == nil:
		return ""
	case v.Applies == ledgerview.ForRent:
		return fmt.Sprintf("rent, until requests keep the device about %.0f %% busy; then work",
			float64(v.BreakEven)/1e4)
	}
	return "work, unless the module waits so long that its rent is greater"
}
