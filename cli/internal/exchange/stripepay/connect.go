package stripepay

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/stripe/stripe-go/v87"

	"idlemesh/cli/internal/exchange"
	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/wire"
)

// connected returns the ID of an account's connected account, or "" if it has none.
func (p *Provider) connected(account record.NodeID) (string, error) {
	b, err := os.ReadFile(filepath.Join(p.cfg.Dir, account.String()))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return strings.TrimSpace(string(b)), err
}

// CanReceive implements exchange.Provider.
func (p *Provider) CanReceive(ctx context.Context, account record.NodeID) (bool, error) {
	id, err := p.connected(account)
	if err != nil || id == "" {
		return false, err
	}
	a, err := p.api.V1Accounts.GetByID(ctx, id, nil)
	if err != nil {
		return false, failure("read a connected account", err)
	}
	return a.Capabilities != nil && a.Capabilities.Transfers == stripe.AccountCapabilityStatusActive, nil
}

// Onboard implements exchange.Provider.
func (p *Provider) Onboard(ctx context.Context, account record.NodeID, c exchange.Contact) (string, error) {
	id, err := p.connected(account)
	if err == nil && id == "" {
		id, err = p.connect(ctx, account, c)
	}
	if err != nil {
		return "", err
	}
	link, err := p.api.V1AccountLinks.Create(ctx, &stripe.AccountLinkCreateParams{
		Account: &id, Type: new("account_onboarding"), RefreshURL: &p.cfg.Done, ReturnURL: &p.cfg.Done,
	})
	if err != nil {
		return "", failure("create an onboarding link", err)
	}
	return link.URL, nil
}

// errNeedsCardPayments means that Stripe grants transfers only together with card payments, as it does for some
// countries and platforms. Nothing is ever charged through a member's account, and that capability makes the member
// give more details, so it is requested only after this refusal.
var errNeedsCardPayments = errors.New("stripe: the account needs card payments")

// connect creates a connected account. Its ID is stored before anyone can give it bank details, so a crash or a
// concurrent call leaves at most an empty account. The request therefore needs no fixed idempotency key, under which
// Stripe would repeat a refusal for a day.
func (p *Provider) connect(ctx context.Context, account record.NodeID, c exchange.Contact) (id string, err error) {
	metadata := map[string]string{meshKey: p.cfg.Mesh.String(), accountKey: account.String()}
	create := func(cardPayments bool) (string, error) {
		if c == (exchange.Contact{}) {
			return p.createV1(ctx, metadata, cardPayments)
		}
		return p.createV2(ctx, metadata, c, cardPayments)
	}
	if id, err = create(false); err == errNeedsCardPayments {
		id, err = create(true)
	}
	if err != nil {
		return "", err
	}
	p.storing.Lock()
	defer p.storing.Unlock()
	if earlier, err := p.connected(account); err != nil || earlier != "" {
		return earlier, err
	}
	if err := os.MkdirAll(p.cfg.Dir, 0o700); err != nil {
		return "", err
	}
	return id, atomicfile.WriteFile(filepath.Join(p.cfg.Dir, account.String()), []byte(id+"\n"))
}

// createV1 uses Accounts v1, which needs to know nothing about the member, but which Stripe refuses to new platforms.
func (p *Provider) createV1(ctx context.Context, metadata map[string]string, cardPayments bool) (string, error) {
	capabilities := &stripe.AccountCreateCapabilitiesParams{
		Transfers: &stripe.AccountCreateCapabilitiesTransfersParams{Requested: new(true)},
	}
	if cardPayments {
		capabilities.CardPayments = &stripe.AccountCreateCapabilitiesCardPaymentsParams{Requested: new(true)}
	}
	a, err := p.api.V1Accounts.Create(ctx, &stripe.AccountCreateParams{
		Controller: &stripe.AccountCreateControllerParams{
			Fees:            &stripe.AccountCreateControllerFeesParams{Payer: new("application")},
			Losses:          &stripe.AccountCreateControllerLossesParams{Payments: new("application")},
			StripeDashboard: &stripe.AccountCreateControllerStripeDashboardParams{Type: new("express")},
		},
		Capabilities: capabilities, Metadata: metadata,
	})
	// If the refusal has another cause, then createV2 fails too, and its error reaches the operator.
	if e, ok := errors.AsType[*stripe.Error](err); ok && e.HTTPStatusCode == http.StatusBadRequest {
		if !cardPayments && strings.Contains(e.Msg, "card_payments") { // This refusal has no code.
			return "", errNeedsCardPayments
		}
		return "", exchange.NeedContact("Stripe needs your email address and country; " +
			"if your meshctl has no --email flag, upgrade it first")
	} else if err != nil {
		return "", failure("create a connected account", err)
	}
	return a.ID, nil
}

// createV2 uses Accounts v2. The v1 endpoints accept the ID of such an account too.
func (p *Provider) createV2(
	ctx context.Context, metadata map[string]string, c exchange.Contact, cardPayments bool,
) (string, error) {
	type (
		capabilities = stripe.V2CoreAccountCreateConfigurationRecipientCapabilitiesParams
		balance      = stripe.V2CoreAccountCreateConfigurationRecipientCapabilitiesStripeBalanceParams
		transfers    = stripe.V2CoreAccountCreateConfigurationRecipientCapabilitiesStripeBalanceStripeTransfersParams
	)
	var merchant *stripe.V2CoreAccountCreateConfigurationMerchantParams
	if cardPayments {
		merchant = &stripe.V2CoreAccountCreateConfigurationMerchantParams{
			Capabilities: &stripe.V2CoreAccountCreateConfigurationMerchantCapabilitiesParams{
				CardPayments: &stripe.V2CoreAccountCreateConfigurationMerchantCapabilitiesCardPaymentsParams{
					Requested: new(true),
				},
			},
		}
	}
	a, err := p.api.V2CoreAccounts.Create(ctx, &stripe.V2CoreAccountCreateParams{
		ContactEmail: &c.Email, Dashboard: new("express"), Metadata: metadata,
		Identity: &stripe.V2CoreAccountCreateIdentityParams{Country: new(strings.ToLower(c.Country))},
		Defaults: &stripe.V2CoreAccountCreateDefaultsParams{
			Responsibilities: &stripe.V2CoreAccountCreateDefaultsResponsibilitiesParams{
				FeesCollector: new("application"), LossesCollector: new("application"),
			},
		},
		Configuration: &stripe.V2CoreAccountCreateConfigurationParams{
			Merchant: merchant,
			Recipient: &stripe.V2CoreAccountCreateConfigurationRecipientParams{
				Capabilities: &capabilities{StripeBalance: &balance{StripeTransfers: &transfers{Requested: new(true)}}},
			},
		},
	})
	if err == nil {
		return a.ID, nil
	}
	switch e, ok := errors.AsType[*stripe.V2RawError](err); {
	case !ok || e.HTTPStatusCode != http.StatusBadRequest:
	case !cardPayments && strings.HasPrefix(e.Code, "capability_not_available_without_other_capability"):
		return "", errNeedsCardPayments
	case strings.Contains(e.Code, "cross_border"):
		return "", wire.Refuse(wire.Invalid, "Stripe cannot pay from the operator's country to yours; "+
			"ask the operator to pay you another way: "+e.Message)
	case strings.Contains(e.Code, "country") || strings.Contains(e.Code, "email"):
		return "", wire.Refuse(wire.Invalid, e.Message)
	}
	return "", failure("create a connected account", err)
}

// Pay implements exchange.Provider. The idempotency key covers a request that is still in flight. Stripe may forget
// that key after a day, so the transfer also has a group by which it is found.
func (p *Provider) Pay(ctx context.Context, withdrawal record.Ref, to record.NodeID, m exchange.Money) (string, error) {
	group := "idlemesh-" + p.cfg.Mesh.String()[:12] + "-" + withdrawal.String()
	for t, err := range p.api.V1Transfers.List(ctx, &stripe.TransferListParams{TransferGroup: &group}).All(ctx) {
		if err != nil {
			return "", failure("list transfers", err)
		}
		return t.ID, nil
	}
	// Stripe would repeat its refusal for a day under the transfer's idempotency key, even after the money has arrived.
	available, err := p.available(ctx, m.Currency)
	if err != nil {
		return "", err
	} else if available.Minor < m.Minor {
		return "", fmt.Errorf("stripe: the transfer needs %v, but only %v is available; "+
			"in Stripe's dashboard, add funds and set the payout schedule to manual", m, available)
	}
	return p.transfer(ctx, group, to, m)
}

// available returns the platform's balance without the payments that are still pending.
func (p *Provider) available(ctx context.Context, currency string) (exchange.Money, error) {
	m := exchange.Money{Currency: currency}
	b, err := p.api.V1Balance.Retrieve(ctx, nil)
	if err != nil {
		return m, failure("read the balance", err)
	}
	for _, a := range b.Available {
		if strings.EqualFold(string(a.Currency), currency) {
			m.Minor = uint64(max(a.Amount, 0))
		}
	}
	return m, nil
}

func (p *Provider) transfer(ctx context.Context, group string, to record.NodeID, m exchange.Money) (string, error) {
	id, err := p.connected(to)
	if err = errors.Join(err, CheckCurrency(m.Currency)); err != nil {
		return "", err
	}
	q := &stripe.TransferCreateParams{
		Amount: new(int64(m.Minor)), Currency: new(strings.ToLower(m.Currency)), Destination: &id, TransferGroup: &group,
	}
	q.SetIdempotencyKey(group)
	t, err := p.api.V1Transfers.Create(ctx, q)
	if e, ok := errors.AsType[*stripe.Error](err); ok && e.Code == stripe.ErrorCodeTransfersNotAllowed {
		return "", fmt.Errorf("%w; transfers cross only some borders, so you may have to pay this withdrawal by hand",
			failure("create a transfer", err))
	} else if err != nil {
		return "", failure("create a transfer", err)
	}
	return t.ID, nil
}
