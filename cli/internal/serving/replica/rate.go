package replica

import (
	"cmp"

	"idlemesh/ledger/record"
)

// Rate returns the rate of a model's most expensive replica, or zero if it has none. Unlike Models, it does not
// reload the list of models.
func (p *Pool) Rate(model string) (rate record.Amount) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s := cmp.Or(p.routes[model].service, p.services[model]); s != nil {
		rate = s.rate()
	}
	return rate
}

func (s *service) rate() (rate record.Amount) {
	for _, r := range s.replicas {
		rate = max(rate, r.job.Rate)
	}
	return rate
}
