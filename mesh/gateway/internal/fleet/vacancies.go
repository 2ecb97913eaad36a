package fleet

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// maxTenders limits the nodes that one request asks for terms.
const maxTenders = 64

// vacancies asks the cheapest matching gold-tier nodes for their reservation terms.
func (u *quoter) vacancies(
	ctx context.Context, c wire.Caller, q wire.VacancyRequest, send func(wire.Vacancy) error,
) error {
	if err := u.awaitOffers(ctx); err != nil {
		return err
	}
	nodes := u.book.bookable(q.Needs)
	slices.SortFunc(nodes, func(x, y market.Candidate) int { return cmp.Compare(x.Advert.Ask, y.Advert.Ask) })
	short, cancel := context.WithTimeout(ctx, env.ProbeTimeout)
	defer cancel()
	list := make([]wire.Vacancy, min(len(nodes), maxTenders))
	var wg sync.WaitGroup
	for i := range list {
		wg.Go(func() {
			v, err := wire.Call(short, u.env.Open, nodes[i].ID, wire.Tender,
				wire.TenderRequest{Tenant: c.ID, Window: q.Window})
			if err != nil || v.Terms != nil && v.Terms.Value.Device != nodes[i].Advert.Device {
				v = wire.Vacancy{Why: "offered no terms"}
			}
			list[i] = wire.Vacancy{Node: nodes[i].ID, Terms: v.Terms, Why: fmt.Sprintf("%.200s", v.Why)}
		})
	}
	wg.Wait()
	for _, v := range list {
		if err := send(v); err != nil {
			return err
		}
	}
	return nil
}

// Advertises reports whether a device has a valid advert. It always returns true just after the gateway starts, because
// adverts may not have arrived yet.
func (f *Service) Advertises(node record.NodeID, d record.Device) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.book.Advertises(f.env.Now(), node, d) || f.env.Now() < f.quotes.graceUntil
}
