package pricing

import (
	"cmp"
	"context"
	"fmt"
	"math"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// PerMillionTokens returns a model's price in credits, for every command and page that shows one. It uses the rate of
// the model's running replica, or if that is zero, the rate that a new replica with the given terms would pay.
func PerMillionTokens(
	ctx context.Context, cl *client.Client, terms client.Request, model *catalogue.Entry, rate record.Amount,
) float64 {
	p := cl.Mesh().Value.Params
	if rate == 0 {
		terms.Needs.VRAM, terms.Needs.Class, terms.Tier = model.Memory, model.Class(), cmp.Or(terms.Tier, record.Bronze)
		tariff := Quote(ctx, cl, terms)
		uncontested := min(cmp.Or(terms.MaxPrice, p.Reserve), p.Reserve)
		if tariff.tier != 0 {
			uncontested = tariff.tier.Discount(uncontested)
		}
		// While no node is free, assume a lone new one, whose risk penalty takes a tenth off the price.
		rate = cmp.Or(tariff.Clearing, uncontested-uncontested/10)
	}
	return model.Estimate(p, rate)
}

// FormatPerMillion formats a model's price with three significant digits. It returns "" if the model has none.
func FormatPerMillion(credits float64) string {
	if credits <= 0 {
		return ""
	}
	return fmt.Sprintf("%.*f", max(0, 2-int(math.Floor(math.Log10(credits)))), credits)
}
