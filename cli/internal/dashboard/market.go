package dashboard

import (
	"cmp"
	"context"
	"maps"
	"math"
	"net/http"
	"slices"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/pricing"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// recentSales returns the mesh's sales of the last days, and waits up to timeout for them to be up to date.
func (d *Dashboard) recentSales(
	r *http.Request, cl *client.Client, timeout time.Duration,
) (memoState[[]sales.Sale], error) {
	return d.market.get(d, r, timeout, func(ctx context.Context) ([]sales.Sale, error) {
		since := daysAgo(days)
		return cl.Sales(ctx, record.NodeID{}, since, func(at record.Millis) {
			d.market.progress(uint64(at-since), uint64(record.At(time.Now())-since))
		})
	})
}

// A deviceClass sums up the offers and the recent sales of one device model.
type deviceClass struct {
	sales.Sum
	Name          string
	Offered, Free int
	Lowest        record.Amount // ask per device-hour
	Income        record.Amount // for each node that has sold
}

type classesView struct {
	Reading memoState[[]sales.Sale]
	Classes []deviceClass
	Total   sales.Sum
	Days    []bar
	Income  []bar
}

func (d *Dashboard) deviceClasses(r *http.Request, cl *client.Client) (_ any, err error) {
	var v classesView
	if v.Reading, err = d.recentSales(r, cl, staleWait); err != nil || v.Reading.Value == nil {
		return v, err
	}
	nodes, err := collect(cl.Nodes(r.Context()), math.MaxInt)
	sold := slices.Clone(*v.Reading.Value)
	v.Total, v.Classes = sales.Total(sold), classesOf(sold, perDevice(nodes), localnode.ReservePrice(r.Context(), cl))
	byDay := sales.By(sold, func(s sales.Sale) string { return s.Until.Time().Local().Format(time.DateOnly) })
	for ago := days - 1; ago >= 0; ago-- {
		day := time.Now().AddDate(0, 0, -ago)
		v.Days = append(v.Days, bar{Name: day.Format("Mon 2"), Amount: byDay[day.Format(time.DateOnly)].Paid})
	}
	for _, c := range v.Classes[:min(len(v.Classes), days)] {
		v.Income = append(v.Income, bar{Name: c.Name, Amount: c.Income})
	}
	v.Days, v.Income = scaled(v.Days), scaled(v.Income)
	return v, err
}

// classesOf groups sales and offers by device model. The best-paid class comes first.
func classesOf(sold []sales.Sale, offers []wire.NodeInfo, reserve record.Amount) []deviceClass {
	classes, sellers := map[string]deviceClass{}, map[string]map[record.NodeID]bool{}
	for _, s := range sold {
		name := term.Device(s.Device)
		if sellers[name] == nil {
			sellers[name] = map[record.NodeID]bool{}
		}
		sellers[name][s.Node] = true
	}
	for name, sum := range sales.By(sold, func(s sales.Sale) string { return term.Device(s.Device) }) {
		classes[name] = deviceClass{Sum: sum, Name: name, Income: sum.Paid / record.Amount(len(sellers[name]))}
	}
	for _, n := range offers {
		c := classes[term.Device(n.Offer.Device)]
		c.Name = term.Device(n.Offer.Device)
		if c.Offered == 0 || n.Offer.Ask < c.Lowest {
			c.Lowest = n.Offer.Ask
		}
		c.Offered++
		if term.OfferState(n.Offer, reserve) == "free" {
			c.Free++
		}
		classes[c.Name] = c
	}
	return slices.SortedFunc(maps.Values(classes), func(a, b deviceClass) int {
		return cmp.Or(cmp.Compare(b.Paid, a.Paid), cmp.Compare(a.Name, b.Name))
	})
}

type offerView struct {
	wire.NodeInfo
	Rate, Price record.Amount // the ask, and what a bronze task would pay now
	State       string
}

type offersView struct {
	Offers []offerView
	More   int
	Names  directory
}

func offers(r *http.Request, cl *client.Client) (any, error) {
	var v offersView
	nodes, err := collect(cl.Nodes(r.Context()), math.MaxInt)
	reserve := localnode.ReservePrice(r.Context(), cl)
	tariff := pricing.Quote(r.Context(), cl, client.Request{})
	for _, n := range perDevice(nodes) {
		v.Offers = append(v.Offers,
			offerView{n, tariff.Ask(n.Offer), tariff.Price(n.Offer), term.OfferState(n.Offer, reserve)})
	}
	slices.SortStableFunc(v.Offers, func(a, b offerView) int {
		return cmp.Or(cmp.Compare(a.Rate, b.Rate), slices.Compare(a.ID[:], b.ID[:]))
	})
	v.More = max(len(v.Offers)-maxNodes, 0)
	v.Offers = v.Offers[:len(v.Offers)-v.More]
	v.Names = lookUp(r.Context(), cl, v.Offers, func(o offerView) record.NodeID { return o.ID })
	return v, err
}
