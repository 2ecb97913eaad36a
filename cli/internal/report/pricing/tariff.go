package pricing

import (
	"cmp"
	"context"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// quoteTimeout is how long a list waits for its prices.
const quoteTimeout = 2 * time.Second

// A Tariff says what a request would pay now, per hour of reference-GPU work. The zero value knows only the asks.
type Tariff struct {
	tier record.Tier
	// Clearing is the price that an auction would give. It is zero if no node could run the request.
	Clearing record.Amount
}

// Quote asks the mesh for a request's tariff. Lists can do without one, so a failure leaves Clearing zero.
func Quote(ctx context.Context, cl *client.Client, r client.Request) (t Tariff) {
	ctx, cancel := context.WithTimeout(ctx, quoteTimeout)
	defer cancel()
	t.tier = r.Tier
	for _, err := range cl.Nodes(ctx) { // A gateway that has no advert yet would delay its quote.
		if err == nil {
			q, _ := cl.Quote(ctx, r)
			t.Clearing = cmp.Or(q.Low, q.High) // Low is zero for a tenant who has nodes of its own.
		}
		break
	}
	return t
}

// Ask returns what an offer asks in the request's tier.
func (t Tariff) Ask(o wire.Offer) record.Amount { return t.tier.Markup(o.Device.Rate(o.Ask)) }

// Price returns what the request would pay on an offer's device: the clearing price, or the ask if that is higher.
func (t Tariff) Price(o wire.Offer) record.Amount { return max(t.Ask(o), t.Clearing) }
