// Package stripepay is the exchange's provider for Stripe. Buyers pay through Checkout, and withdrawals are transfers
// to Express accounts of Stripe Connect.
//
// A Provider is safe for concurrent use.
package stripepay

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/stripe/stripe-go/v87"

	"idlemesh/cli/internal/exchange"
	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// Config configures a Provider. All fields but API are required.
type Config struct {
	Key, WebhookSecret string
	Mesh               record.Ref
	MeshName           string
	Done               string // the page to which Stripe returns a member
	Dir                string // holds the connected account of each payee
	API                string // another address for Stripe's API, such as that of a mock
}

// A Provider implements exchange.Provider.
type Provider struct {
	cfg Config
	api *stripe.Client

	storing sync.Mutex // held while the ID of a new connected account is stored
}

// New returns a provider. It makes no request.
func New(c Config) *Provider {
	backend := &stripe.BackendConfig{
		EnableTelemetry: new(false), LeveledLogger: &stripe.LeveledLogger{Level: stripe.LevelNull},
	}
	if c.API != "" {
		backend.URL = &c.API
	}
	if strings.Contains(c.Key, "_test_") { // A connected account exists in only one of Stripe's two modes.
		c.Dir = filepath.Join(c.Dir, "test")
	}
	return &Provider{cfg: c, api: stripe.NewClient(c.Key, stripe.WithBackends(stripe.NewBackendsWithConfig(backend)))}
}

// CheckCurrency rejects the currencies whose amounts Stripe counts in other than their minor units, or only in
// multiples.
func CheckCurrency(code string) error {
	if slices.Contains([]string{"ISK", "UGX", "BHD", "IQD", "JOD", "KWD", "LYD", "OMR", "TND"}, code) {
		return fmt.Errorf("the exchange cannot use %s with Stripe; choose another currency", code)
	}
	return nil
}

// Events lists the types of webhook that the exchange needs.
func Events() []string {
	return []string{
		"payment_intent.succeeded", "refund.created", "refund.updated", "refund.failed",
		"charge.dispute.funds_withdrawn", "charge.dispute.funds_reinstated",
	}
}

// These keys of a PaymentIntent's metadata say what it buys. Only the holder of the secret key can set them.
const (
	meshKey    = "idlemesh_mesh"
	accountKey = "idlemesh_account"
	creditsKey = "idlemesh_microcredits"
)

// Checkout implements exchange.Provider.
func (p *Provider) Checkout(ctx context.Context, o exchange.Order) (string, error) {
	if err := CheckCurrency(o.Cost.Currency); err != nil {
		return "", err
	}
	name := fmt.Sprintf("%s credits in %s for account %s", humanize.Credits(o.Credits), p.cfg.MeshName, o.Account.Short())
	s, err := p.api.V1CheckoutSessions.Create(ctx, &stripe.CheckoutSessionCreateParams{
		Mode: new("payment"), SuccessURL: &p.cfg.Done,
		LineItems: []*stripe.CheckoutSessionCreateLineItemParams{{
			Quantity: new(int64(1)),
			PriceData: &stripe.CheckoutSessionCreateLineItemPriceDataParams{
				Currency: new(strings.ToLower(o.Cost.Currency)), UnitAmount: new(int64(o.Cost.Minor)),
				ProductData: &stripe.CheckoutSessionCreateLineItemPriceDataProductDataParams{Name: &name},
			},
		}},
		PaymentIntentData: &stripe.CheckoutSessionCreatePaymentIntentDataParams{Metadata: map[string]string{
			meshKey: p.cfg.Mesh.String(), accountKey: o.Account.String(), creditsKey: fmt.Sprint(uint64(o.Credits)),
		}},
	})
	if e, ok := errors.AsType[*stripe.Error](err); ok &&
		(e.Code == stripe.ErrorCodeAmountTooSmall || e.Code == stripe.ErrorCodeAmountTooLarge) {
		return "", wire.Refuse(wire.Invalid, e.Msg)
	} else if err != nil {
		return "", failure("create a checkout", err)
	}
	return s.URL, nil
}

// failure describes an error of the API without the JSON that stripe.Error prints.
func failure(action string, err error) error {
	if e, ok := errors.AsType[*stripe.Error](err); ok {
		return fmt.Errorf("stripe: %s: %s (HTTP %d)", action, e.Msg, e.HTTPStatusCode)
	}
	if e, ok := errors.AsType[*stripe.V2RawError](err); ok {
		return fmt.Errorf("stripe: %s: %s (HTTP %d)", action, e.Message, e.HTTPStatusCode)
	}
	return fmt.Errorf("stripe: %s: %w", action, err)
}

// Notification implements exchange.Provider. It reads only IDs, which every version of the API has in the same place.
func (p *Provider) Notification(header http.Header, body []byte) (string, error) {
	if err := stripe.ValidatePayload(body, header.Get("Stripe-Signature"), p.cfg.WebhookSecret); err != nil {
		return "", err
	}
	var event struct {
		Account string // set for an event of a connected account
		Data    struct{ Object json.RawMessage }
	}
	if err := json.Unmarshal(body, &event); err != nil || event.Account != "" {
		return "", err
	}
	return paymentOf(event.Data.Object), nil
}

// paymentOf returns the PaymentIntent that an event's object is or belongs to, or "".
func paymentOf(object []byte) string {
	var o struct {
		ID, Object    string
		PaymentIntent string `json:"payment_intent"`
	}
	if json.Unmarshal(object, &o) == nil && o.Object == "payment_intent" {
		return o.ID
	}
	return o.PaymentIntent
}

// Changed implements exchange.Provider. Stripe keeps events for 30 days.
func (p *Provider) Changed(ctx context.Context, since time.Time) iter.Seq2[string, error] {
	q := &stripe.EventListParams{Types: stripe.StringSlice(Events())}
	q.Limit = new(int64(100))
	if !since.IsZero() {
		q.CreatedRange = &stripe.RangeQueryParams{GreaterThanOrEqual: since.Unix()}
	}
	return func(yield func(string, error) bool) {
		for e, err := range p.api.V1Events.List(ctx, q).All(ctx) {
			if err != nil {
				yield("", failure("list events", err))
				return
			}
			if e.Data == nil {
				continue
			}
			if id := paymentOf(e.Data.Raw); id != "" && !yield(id, nil) {
				return
			}
		}
	}
}

// Payment implements exchange.Provider.
func (p *Provider) Payment(ctx context.Context, id string) (got exchange.Payment, _ error) {
	pi, err := p.api.V1PaymentIntents.Retrieve(ctx, id, nil)
	if err != nil {
		return got, failure("read a payment", err)
	}
	if pi.Metadata[meshKey] != p.cfg.Mesh.String() || pi.Status != stripe.PaymentIntentStatusSucceeded {
		return got, nil
	}
	credits, errCredits := strconv.ParseUint(pi.Metadata[creditsKey], 10, 63)
	got.Account, err = record.ParseNodeID(pi.Metadata[accountKey])
	if errCredits != nil || err != nil || pi.Amount <= 0 || pi.AmountReceived != pi.Amount {
		return got, fmt.Errorf("stripe: payment %s has changed metadata or was paid in part; credit it by hand", id)
	}
	got.Paid, got.Test, got.Credits = true, !pi.Livemode, record.Amount(credits)
	got.Cost = exchange.Money{Currency: strings.ToUpper(string(pi.Currency)), Minor: uint64(pi.Amount)}
	got.Reversals, err = p.reversals(ctx, id)
	return got, err
}

func (p *Provider) reversals(ctx context.Context, payment string) (all []exchange.Reversal, _ error) {
	for r, err := range p.api.V1Refunds.List(ctx, &stripe.RefundListParams{PaymentIntent: &payment}).All(ctx) {
		if err != nil {
			return nil, failure("list refunds", err)
		}
		undone := r.Status == stripe.RefundStatusFailed || r.Status == stripe.RefundStatusCanceled
		all = append(all, exchange.Reversal{ID: r.ID, Minor: uint64(r.Amount), Undone: undone})
	}
	for d, err := range p.api.V1Disputes.List(ctx, &stripe.DisputeListParams{PaymentIntent: &payment}).All(ctx) {
		if err != nil {
			return nil, failure("list disputes", err)
		}
		// A dispute has a balance transaction when funds are withdrawn, and another when they are reinstated. An
		// inquiry has none.
		var withdrawn, reinstated bool
		for _, t := range d.BalanceTransactions {
			withdrawn, reinstated = withdrawn || t.Amount < 0, reinstated || t.Amount > 0
		}
		if withdrawn {
			all = append(all, exchange.Reversal{ID: d.ID, Minor: uint64(d.Amount), Undone: reinstated})
		}
	}
	return all, nil
}
