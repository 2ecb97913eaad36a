package stripepay

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/stripe/stripe-go/v85"

	"idlemesh/cli/internal/exchange"
	"idlemesh/ledger/record"
	"idlemesh/mesh/durable"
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
func (p *Provider) Onboard(ctx context.Context, account record.NodeID) (string, error) {
	id, err := p.connected(account)
	if err == nil && id == "" {
		id, err = p.connect(ctx, account)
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

// connect creates a connected account. Its ID is stored before anyone can give it bank details, so a crash leaves at
// most an empty account.
func (p *Provider) connect(ctx context.Context, account record.NodeID) (string, error) {
	q := &stripe.AccountCreateParams{
		Controller: &stripe.AccountCreateControllerParams{
			Fees:            &stripe.AccountCreateControllerFeesParams{Payer: new("application")},
			Losses:          &stripe.AccountCreateControllerLossesParams{Payments: new("application")},
			StripeDashboard: &stripe.AccountCreateControllerStripeDashboardParams{Type: new("express")},
		},
		Capabilities: &stripe.AccountCreateCapabilitiesParams{
			Transfers: &stripe.AccountCreateCapabilitiesTransfersParams{Requested: new(true)},
		},
		Metadata: map[string]string{meshKey: p.cfg.Mesh.String(), accountKey: account.String()},
	}
	q.SetIdempotencyKey("payee-" + p.cfg.Mesh.String() + "-" + account.String())
	a, err := p.api.V1Accounts.Create(ctx, q)
	if err != nil {
		return "", failure("create a connected account", err)
	}
	if err := os.MkdirAll(p.cfg.Dir, 0o700); err != nil {
		return "", err
	}
	return a.ID, durable.WriteFile(filepath.Join(p.cfg.Dir, account.String()), []byte(a.ID+"\n"))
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
	return p.transfer(ctx, group, to, m)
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
	if err != nil {
		return "", failure("create a transfer", err)
	}
	return t.ID, nil
}
