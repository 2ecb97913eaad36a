package stripepay

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/exchange/stripetest"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// Stripe's own mock checks each request against the API's OpenAPI description, and answers with fixed samples.
func TestAgainstStripeMock(t *testing.T) {
	api := os.Getenv("IDLEMESH_STRIPE_MOCK")
	if api == "" {
		t.Skip("IDLEMESH_STRIPE_MOCK must be the URL of stripe-mock")
	}
	p := New(Config{Key: "sk_test_123", API: api, Dir: t.TempDir(), MeshName: "lab", Done: "https://pay.example.org/done"})
	ctx, account, price := t.Context(), record.NodeID{1}, exchange.Money{Currency: "EUR", Minor: 200}
	check := func(call string, ok bool, err error) {
		t.Helper()
		if err != nil || !ok {
			t.Errorf("%s: as expected: %v, error: %v", call, ok, err)
		}
	}
	link, err := p.Checkout(ctx, exchange.Order{Account: account, Credits: 20 * record.Credit, Cost: price})
	check("checkout", link != "", err)
	payment, err := p.Payment(ctx, "pi_123")
	check("another shop's payment", !payment.Paid, err)
	reversals, err := p.reversals(ctx, "pi_123")
	check("reversals", len(reversals) > 0, err)
	for _, err := range p.Changed(ctx, time.Now()) {
		check("events", true, err)
	}
	link, err = p.Onboard(ctx, account, exchange.Contact{}) // The mock has no Accounts v2.
	check("onboarding", link != "", err)
	_, err = p.CanReceive(ctx, account)
	check("account", true, err)
	reference, err := p.Pay(ctx, record.Ref{1}, account, price) // The mock lists a transfer for every group.
	check("earlier transfer", reference != "", err)
	_, err = p.available(ctx, price.Currency)
	check("balance", true, err)
	reference, err = p.transfer(ctx, "group", account, price)
	check("transfer", reference != "", err)
}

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
