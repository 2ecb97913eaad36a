package stripepay

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/exchange/stripetest"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func TestOnboardingMeetsStripesConditions(t *testing.T) {
	server := httptest.NewServer(&stripetest.Server{AccountsV1: true, NeedsCardPayments: true})
	defer server.Close()
	p := New(Config{Key: stripetest.Key, API: server.URL, Dir: t.TempDir()})
	for i, contact := range []exchange.Contact{{}, {Email: "a@example.org", Country: "US"}} {
		if link, err := p.Onboard(t.Context(), record.NodeID{byte(i)}, contact); link == "" || err != nil {
			t.Errorf("%+v: %v", contact, err)
		}
	}
	_, err := p.Onboard(t.Context(), record.NodeID{9}, exchange.Contact{Email: "a@example.org", Country: "BR"})
	if !wire.Is(err, wire.Invalid) || !strings.Contains(err.Error(), "another way") {
		t.Errorf("across a closed border: %v", err)
	}
}

func FuzzNotification(f *testing.F) {
	f.Add([]byte(`{"data":{"object":{"object":"refund","id":"re_1","payment_intent":"pi_1"}}}`))
	f.Add([]byte(`{"account":"acct_1","data":{"object":{"object":"payment_intent","id":"pi_1"}}}`))
	p := New(Config{WebhookSecret: stripetest.WebhookSecret})
	f.Fuzz(func(t *testing.T, body []byte) {
		signed := func(secret string) http.Header {
			return http.Header{"Stripe-Signature": {stripetest.Webhook(body).Signature(secret, time.Now())}}
		}
		if id, err := p.Notification(signed(stripetest.WebhookSecret), body); err != nil && id != "" {
			t.Errorf("got %q and %v", id, err)
		}
		if _, err := p.Notification(signed("another"), body); err == nil {
			t.Error("a forged webhook was accepted")
		}
	})
}
