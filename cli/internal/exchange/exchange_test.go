package exchange_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/exchange/stripepay"
	"idlemesh/cli/internal/exchange/stripetest"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// A shop is an exchange with Stripe's client, a mock of Stripe and a ledger. A credit costs 10 cents.
type shop struct {
	*testing.T
	*exchange.Exchange
	stripe stripetest.Server
	ledger *memLedger
	ctx    context.Context // cancelling it stands for a crash

	mu      sync.Mutex
	crashIn int // steps until a crash
	crash   context.CancelFunc
}

func newShop(t *testing.T) *shop {
	s := &shop{T: t}
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		reply := httptest.NewRecorder()
		if s.step() {
			s.stripe.ServeHTTP(reply, r)
		}
		if !s.step() {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(reply.Code)
		reply.Body.WriteTo(w)
	}))
	t.Cleanup(api.Close)
	s.Exchange = &exchange.Exchange{
		Mesh: record.Ref{1}, MaxOrder: 10_000 * record.Credit, DailyLimit: 100 * record.Credit, Now: time.Now,
		Log: slog.New(slog.DiscardHandler),
	}
	s.Provider = stripepay.New(stripepay.Config{Key: stripetest.Key, WebhookSecret: stripetest.WebhookSecret,
		Mesh: s.Mesh, API: api.URL, Dir: t.TempDir()})
	s.empty()
	s.restart(0)
	return s
}

// step counts a point before or after a call, and reports whether the exchange is still alive.
func (s *shop) step() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.crashIn--; s.crashIn == 0 {
		s.crash()
	}
	return s.ctx.Err() == nil
}

func (s *shop) empty() {
	s.stripe.Reset()
	s.ledger = newLedger(s.T)
	s.Ledger, s.ledger.step = s.ledger, func() { s.step() }
}

// restart begins a new life of the exchange, which ends after the given number of steps unless that is zero.
func (s *shop) restart(steps int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ctx, s.crash = context.WithCancel(s.Context())
	s.crashIn = steps
}

func (s *shop) call(path string, body []byte, signature string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest("POST", path, bytes.NewReader(body))
	r.Header.Set("Stripe-Signature", signature)
	s.Handler().ServeHTTP(w, r.WithContext(s.ctx))
	return w
}

func (s *shop) deliver(w stripetest.Webhook) bool {
	return s.call(exchange.WebhookPath, w, w.Signature(stripetest.WebhookSecret, time.Now())).Code == http.StatusOK
}

func (s *shop) ask(q exchange.Request) (reply exchange.Reply) {
	must(0, json.NewDecoder(s.call("/request", must(record.Sign(member, q)).Raw(), "").Body).Decode(&reply))
	return reply
}

func (s *shop) link(credits record.Amount) string {
	s.Helper()
	reply := s.ask(exchange.Request{Mesh: s.Mesh, At: record.At(time.Now()), Buy: credits * record.Credit,
		Contact: exchange.Contact{Email: "member@example.org", Country: "DE"}})
	if reply.URL == "" {
		s.Fatalf("no link: %+v", reply)
	}
	return reply.URL
}

func (s *shop) withdraw(credits record.Amount) record.Ref {
	return s.ledger.post(s.T, member, record.Entry{Kind: record.TypeWithdraw,
		Withdraw: &record.Withdraw{Amount: credits * record.Credit, External: "x"}})
}

func (s *shop) grant(credits record.Amount, reference string) {
	s.ledger.post(s.T, mint, record.Entry{Kind: record.TypeDeposit,
		Deposit: &record.Deposit{To: member.ID(), Amount: credits * record.Credit, External: reference}})
}

func (s *shop) payOut() error { return s.PayOut(s.ctx, new(exchange.Queue)) }

func (s *shop) want(what string, money, credits int64) {
	s.Helper()
	if s.stripe.Balance() != money || s.ledger.cents() != credits {
		s.Fatalf("%s: the operator holds %d cents and the member %d in credits, want %d and %d",
			what, s.stripe.Balance(), s.ledger.cents(), money, credits)
	}
}

// The exchange crashes before and after each of its calls to Stripe and to the ledger, and is restarted a day later.
// Stripe does not repeat the webhook that was lost.
func TestEveryCrashPointConservesMoney(t *testing.T) {
	for point, crashed := 1, true; crashed; point++ {
		s := newShop(t)
		s.deliver(s.stripe.Pay(s.link(50)))
		s.withdraw(20)
		s.stripe.Onboard(s.link(0))
		link := s.link(10)
		webhook := s.stripe.Pay(link)
		s.stripe.Reverse(link, 30, false)
		_, win := s.stripe.Reverse(link, 70, true)
		win()

		s.restart(point)
		s.deliver(webhook)
		err := s.payOut()
		if crashed = s.ctx.Err() != nil; !crashed && (err != nil || point < 20) {
			t.Fatalf("an undisturbed run has %d steps: %v", point, err)
		}
		s.stripe.ForgetKeys()
		s.restart(0)
		for range 2 {
			must(0, s.CatchUp(s.ctx, time.Time{}))
			must(0, s.payOut())
		}
		s.want(fmt.Sprint("crash at step ", point), 370, 370)
	}
}

func TestForgedWebhooksAreRefused(t *testing.T) {
	s := newShop(t)
	w := s.stripe.Pay(s.link(20))
	for name, signature := range map[string]string{
		"none": "", "another secret": w.Signature("whsec_guess", time.Now()),
		"an hour old":  w.Signature(stripetest.WebhookSecret, time.Now().Add(-time.Hour)),
		"another body": stripetest.Webhook("{}").Signature(stripetest.WebhookSecret, time.Now()),
	} {
		if got := s.call(exchange.WebhookPath, w, signature).Code; got != http.StatusBadRequest {
			t.Errorf("signature %s: status %d", name, got)
		}
	}
	s.want("forged", 200, 0)
	// Even a thief of the signing secret cannot claim a payment that was not made.
	unpaid := s.link(20)
	s.deliver(fmt.Appendf(nil, `{"data":{"object":{"object":"payment_intent","id":%q,"status":"succeeded"}}}`,
		unpaid[strings.LastIndex(unpaid, "/")+1:]))
	s.want("unpaid", 200, 0)
}

func TestInvalidRequests(t *testing.T) {
	s, now := newShop(t), record.At(time.Now())
	for want, q := range map[string]exchange.Request{
		"this mesh": {Mesh: record.Ref{2}, At: now, Buy: 1}, "too old": {Mesh: s.Mesh, At: now - 3_600_000, Buy: 1},
		"limited to 10000": {Mesh: s.Mesh, At: now, Buy: s.MaxOrder + 1}, "withdrawal first": {Mesh: s.Mesh, At: now},
	} {
		if got := s.ask(q); got.URL != "" || !strings.Contains(got.Error, want) {
			t.Errorf("got %+v, want an error with %q", got, want)
		}
	}
}

func TestWithdrawalsThatNeedApproval(t *testing.T) {
	s := newShop(t)
	s.grant(5, "welcome")
	s.deliver(s.stripe.Pay(s.link(150)))
	s.withdraw(90)
	must(0, s.payOut())
	s.want("before onboarding", 1500, 1550)
	s.stripe.Onboard(s.link(0))
	s.withdraw(60) // This exceeds the daily limit.
	granted := s.withdraw(5)
	must(0, s.payOut())
	s.want("unattended", 600, 650)

	must(exchange.Approve(s.ctx, s.ledger, must(s.ledger.Withdrawals(s.ctx, 0))[2]))
	if err := s.ledger.apply(mint, record.Entry{Kind: record.TypeConfirm, Idem: record.Ref{1},
		Confirm: &record.Confirm{Withdrawal: granted}}); err == nil {
		t.Error("the operator has cancelled a withdrawal that the exchange may be paying")
	}
	must(0, s.payOut())
	s.want("approved", 550, 600)
	s.Now = func() time.Time { return time.Now().Add(25 * time.Hour) }
	s.stripe.TopUp(50) // No payment covers the granted credits.
	must(0, s.payOut())
	s.want("a day later", -50, 0)
}

func TestWithdrawalWaitsForTheAvailableBalance(t *testing.T) {
	s := newShop(t)
	s.deliver(s.stripe.Pay(s.link(50)))
	s.withdraw(20)
	s.stripe.Onboard(s.link(0))
	s.stripe.PayOut()
	if err := s.payOut(); err == nil || !strings.Contains(err.Error(), "needs 2.00 EUR, but only 0.00 EUR is available") {
		t.Fatalf("got %v, want an error that names the balance", err)
	}
	s.want("after Stripe's payout", 500, 500)
	s.stripe.TopUp(200)
	must(0, s.payOut())
	s.want("after a top-up", 300, 300)
}

func TestOnboardingAsksForAContactOnlyIfStripeNeedsOne(t *testing.T) {
	s := newShop(t)
	s.grant(5, "welcome")
	s.withdraw(5)
	ask := func(email, country string) exchange.Reply {
		c := exchange.Contact{Email: email, Country: country}
		return s.ask(exchange.Request{Mesh: s.Mesh, At: record.At(time.Now()), Contact: c})
	}
	if got := ask("", ""); got.URL != "" || !strings.Contains(got.Next, "--email ADDRESS --country CODE") {
		t.Errorf("without a contact: %+v", got)
	}
	if got := ask("member@example.org", "AQ"); got.URL != "" || !strings.Contains(got.Error, "AQ are not supported") {
		t.Errorf("in an unsupported country: %+v", got)
	}
	s.stripe.AccountsV1 = true // The first refusal must not be repeated.
	first := ask("", "")
	if second := ask("member@example.org", "DE"); first.URL == "" || second != first {
		t.Errorf("got %+v and then %+v, want links for the same account", first, second)
	}
}

func TestParseContact(t *testing.T) {
	for in, want := range map[[2]string]string{
		{"", " "}: "{ } <nil>", {" a@example.org\n", "de"}: "{a@example.org DE} <nil>",
		{"A <a@example.org>", "UK"}: "{a@example.org GB} <nil>", {"a@example.org", "USA"}: "{a@example.org US} <nil>",
		{"", "DE"}: "not an email address", {"a@example.org", "Germany"}: "not a country code",
		{"a@example.org", "EU"}: "not a country code", {"a@example.org", ""}: "not a country code",
	} {
		if got := fmt.Sprintln(exchange.ParseContact(in[0], in[1])); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", in, got, want)
		}
	}
}

func TestChargebackOfSpentCreditsIsADebt(t *testing.T) {
	s := newShop(t)
	link := s.link(20)
	s.deliver(s.stripe.Pay(link))
	s.ledger.post(t, member, record.Entry{Kind: record.TypeTransfer,
		Transfer: &record.Transfer{To: mint.ID(), Amount: 15 * record.Credit}})
	w, _ := s.stripe.Reverse(link, 200, true)
	s.deliver(w)
	s.want("disputed", 0, -150)
	s.deliver(s.stripe.Pay(s.link(16)))
	if b := s.ledger.balances[account.ID{Kind: account.Tenant, Owner: member.ID()}]; b.Free() != record.Credit {
		t.Errorf("after repaying its debt, the member has %v credits", b.Free())
	}
}

func TestOnlyRealMoneyIsPaidOutUnattended(t *testing.T) {
	for name, buy := range map[string]func(*shop){
		"a test card": func(s *shop) {
			s.stripe.TestMode = true
			s.deliver(s.stripe.Pay(s.link(20)))
		},
		"granted credits have repaid a dispute that was then won": func(s *shop) {
			link := s.link(20)
			s.deliver(s.stripe.Pay(link))
			s.ledger.post(t, member, record.Entry{Kind: record.TypeTransfer,
				Transfer: &record.Transfer{To: mint.ID(), Amount: 20 * record.Credit}})
			s.grant(20, "welcome")
			w, win := s.stripe.Reverse(link, 200, true)
			s.deliver(w)
			s.deliver(win())
		},
	} {
		s := newShop(t)
		buy(s)
		s.withdraw(20)
		s.stripe.Onboard(s.link(0))
		must(0, s.payOut())
		s.want(name, 200, 200)
	}
}

func TestPaymentCreditedByHandIsStillChargedBack(t *testing.T) {
	s := newShop(t)
	link := s.link(20)
	s.stripe.Pay(link)
	s.grant(20, path.Base(link))
	s.stripe.Reverse(link, 50, false)
	s.approveChargebacks()
	must(0, s.CatchUp(s.ctx, time.Time{}))
	s.want("refunded in part", 150, 150)
}

func TestMoney(t *testing.T) {
	for _, tc := range []struct {
		terms             record.ExchangeTerms
		rate, cost, worth string
		payable           record.Amount
	}{
		{record.ExchangeTerms{Currency: "EUR", Price: 100_000}, "0.10 EUR", "0.13 EUR", "0.12 EUR", 1_200_000},
		{record.ExchangeTerms{Currency: "JPY", Price: 150e6}, "150 JPY", "186 JPY", "185 JPY", 1_233_334},
		{record.ExchangeTerms{Currency: "KWD", Price: 2500}, "0.0025 KWD", "0.004 KWD", "0.003 KWD", 1_200_000},
	} {
		const credits = 1_234_567
		got := fmt.Sprintln(exchange.Rate(tc.terms), exchange.Cost(tc.terms, credits), exchange.Worth(tc.terms, credits),
			exchange.Payable(tc.terms, credits))
		if want := fmt.Sprintln("1 credit =", tc.rate, tc.cost, tc.worth, tc.payable); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// approveChargebacks does what the errors of CatchUp ask the operator to do, and returns the number of chargebacks.
func (s *shop) approveChargebacks() int {
	command := regexp.MustCompile(`meshctl exchange chargeback \S+ (\S+) --external (\S+) --approve`)
	all := command.FindAllStringSubmatch(fmt.Sprint(s.CatchUp(s.ctx, time.Time{})), -1)
	for _, args := range all {
		e := record.Entry{V: 1, Kind: record.TypeChargeback,
			Chargeback: &record.Chargeback{From: member.ID(), Amount: must(record.ParseAmount(args[1])), External: args[2]}}
		approval := record.Approval{Matter: must(record.Matter(s.ledger.Mesh(), e))}
		e.Approvals = append(e.Approvals, must(record.Sign(keeper, approval)))
		s.ledger.post(s.T, mint, e)
	}
	return len(all)
}

func TestReversalWithoutARecordedPurchaseWaitsForTheKeepers(t *testing.T) {
	for name, credit := range map[string]func(s *shop, link string){
		"by hand": func(s *shop, link string) { s.grant(10, link[strings.LastIndex(link, "/")+1:]) },
		"before the upgrade": func(s *shop, link string) {
			// An earlier release has credited the payment and charged a dispute back, without naming the purchase.
			_, win := s.stripe.Reverse(link, 10, true)
			id := link[strings.LastIndex(link, "/")+1:]
			p := must(s.Provider.Payment(s.ctx, id))
			s.ledger.level = record.LevelState
			s.ledger.post(t, mint, record.Entry{Kind: record.TypeDeposit,
				Deposit: &record.Deposit{To: p.Account, Amount: p.Credits, External: id, Purchased: true}})
			s.ledger.post(t, mint, record.Entry{Kind: record.TypeChargeback,
				Chargeback: &record.Chargeback{From: p.Account, Amount: p.Credits / 10, External: p.Reversals[0].ID}})
			s.ledger.level = record.LatestLevel
			win()
		},
	} {
		s := newShop(t)
		link := s.link(10)
		s.stripe.Pay(link)
		credit(s, link)
		_, undo := s.stripe.Reverse(link, 20, false)
		undo()
		if webhook, _ := s.stripe.Reverse(link, 30, false); s.deliver(webhook) {
			t.Errorf("%s: the exchange has acknowledged a refund that it could not record", name)
		}
		s.want(name, 70, 100)
		if n := s.approveChargebacks(); n != 1 {
			t.Errorf("%s: the exchange asks for %d chargebacks, want 1", name, n)
		}
		must(0, s.CatchUp(s.ctx, time.Time{}))
		s.want(name, 70, 70)
	}
}
