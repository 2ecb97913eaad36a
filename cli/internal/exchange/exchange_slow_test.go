//go:build slow

package exchange_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/cli/internal/exchange/stripetest"
	"idlemesh/ledger/record"
)

// Slow: This campaign plays 1,000 seeds.
func TestShuffledAndRepeatedWebhooksConserveMoney(t *testing.T) {
	s := newShop(t)
	for seed := range uint64(1000) {
		s.empty()
		rng := rand.New(rand.NewPCG(seed, 1))
		var queue []stripetest.Webhook
		send := func(w stripetest.Webhook) {
			queue = append(queue, slices.Repeat([]stripetest.Webhook{w}, 1+rng.IntN(2))...)
			rng.Shuffle(len(queue), func(i, j int) { queue[i], queue[j] = queue[j], queue[i] })
			for ; len(queue) > 0 && (w == nil || rng.IntN(2) == 0); queue = queue[1:] {
				if queue[0] != nil && !s.deliver(queue[0]) {
					t.Fatalf("seed %d: a webhook failed: %s", seed, queue[0])
				}
			}
		}
		for range 1 + rng.IntN(2) {
			link := s.link(record.Amount(10 + rng.IntN(90)))
			send(s.stripe.Pay(link))
			for range rng.IntN(3) {
				w, undo := s.stripe.Reverse(link, 1+rng.Int64N(50), rng.IntN(2) == 0)
				send(w)
				if rng.IntN(2) == 0 {
					send(undo())
				}
			}
		}
		send(nil)
		s.want(fmt.Sprint("seed ", seed), s.stripe.Balance(), s.stripe.Balance())
	}
}
