//go:build slow

package stripepay

import (
	"bufio"
	"os/exec"
	"strings"
	"testing"
	"time"

	"idlemesh/cli/internal/exchange"
	"idlemesh/ledger/record"
)

// Stripe's own mock checks each request against the API's OpenAPI description, and answers with fixed samples.
//
// Slow: The mock loads the whole description of Stripe's API.
func TestAgainstStripeMock(t *testing.T) {
	api := startStripeMock(t)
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

// startStripeMock runs stripe-mock until the test ends, and returns its URL.
func startStripeMock(t *testing.T) string {
	if _, err := exec.LookPath("stripe-mock"); err != nil {
		t.Skip("requires stripe-mock")
	}
	mock := exec.CommandContext(t.Context(), "stripe-mock", "-http-addr", "127.0.0.1:0", "-https-addr", "127.0.0.1:0")
	output, err := mock.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := mock.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = mock.Wait() })
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if _, address, found := strings.Cut(lines.Text(), "HTTP at address: "); found {
			return "http://" + address
		}
	}
	t.Fatal("stripe-mock ended without printing its address")
	return ""
}
