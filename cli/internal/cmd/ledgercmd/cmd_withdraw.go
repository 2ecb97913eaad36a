package ledgercmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

func (t Commands) withdraw(c *cli.Context, args []string) error {
	amount, err := amountOf(c, args[0])
	if err != nil {
		return err
	}
	key, err := signer(c)
	if err != nil {
		return err
	}
	w := record.Withdraw{Amount: amount, External: key.ID().Short()}
	if c.IsSet("external") {
		if w.External, err = externalOf(c); err != nil {
			return err
		}
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		terms, err := cl.ExchangeTerms(ctx)
		if err == nil && terms.Price > 0 && exchange.Worth(terms, amount).Minor == 0 {
			return term.Usage("", "account withdraw: %s cr are worth less than %v; withdraw more at once",
				humanize.Credits(amount), exchange.Money{Currency: terms.Currency, Minor: 1})
		}
		if err == nil && terms.URL != "" {
			w.Amount = exchange.Payable(terms, amount)
		}
		if err == nil {
			err = collectEarnings(ctx, c, cl, key, w.Amount, terms.URL != "")
		}
		if err == nil {
			err = t.send(ctx, c, cl, key, record.Entry{Kind: record.TypeWithdraw, Idem: idempotencyKey(c), Withdraw: &w})
		}
		if err == nil {
			t.explainPayout(ctx, cl, key, terms, w.Amount)
		}
		return err
	})
}

// collectEarnings moves earnings of the home's account and node to the account's free balance, from which an amount is
// about to be withdrawn. With --external, it moves only what that balance lacks, because scripts rely on the earnings
// staying. Before an unattended payout it moves all, because a transfer takes the granted credits first.
func collectEarnings(
	ctx context.Context, c *cli.Context, cl *client.Client, user identity.Key, amount record.Amount, unattended bool,
) error {
	own, err := cl.Balance(ctx, user.ID())
	var ofNode wire.BalanceReply
	node, errNode := nodeSigner(c)
	if err == nil && errNode == nil {
		ofNode, err = cl.Balance(ctx, node.ID())
	}
	if err == nil && own.Earned+ofNode.Earned < amount && ofNode.Held > 0 && vest(ctx, cl, ofNode.Account) {
		if own, err = cl.Balance(ctx, user.ID()); err == nil {
			ofNode, err = cl.Balance(ctx, node.ID())
		}
	}
	var invited account.Invited
	if err == nil {
		invited, err = cl.InvitedCredits(ctx, own.Account)
	}
	restricted := min(own.Free, invited.Unspent)
	own.Free -= restricted
	switch earned := own.Earned + ofNode.Earned; {
	case err != nil || earned == 0:
		return err
	case own.Free+earned < amount && c.IsSet("once"): // This may be a repetition, which only the ledger can tell.
		return nil
	case own.Free+earned < amount:
		text := fmt.Sprintf("account withdraw: only %s cr can be withdrawn now", humanize.Credits(own.Free+earned))
		if restricted > 0 {
			text += fmt.Sprintf("; %s cr from an invitation can only pay for work", humanize.Credits(restricted))
		}
		return &term.Refusal{Status: 6, Text: text, Next: "meshctl account show"}
	case unattended:
		amount = earned
	case c.IsSet("external"):
		amount -= min(amount, own.Free)
	}
	move := func(from identity.Key, earned record.Amount) error {
		part := min(amount, earned)
		amount -= part
		if part == 0 {
			return nil
		}
		e := record.Entry{Kind: record.TypeTransfer, Transfer: &record.Transfer{To: user.ID(), Amount: part, Earned: true}}
		rand.Read(e.Idem[:])
		_, err := cl.AppendAs(ctx, from, e)
		return err
	}
	if err := move(user, own.Earned); err != nil {
		return err
	}
	return move(node, ofNode.Earned)
}

// vest releases the holdback of an account as far as it is due, and reports whether any was.
func vest(ctx context.Context, cl *client.Client, of record.NodeID) bool {
	e := record.Entry{Kind: record.TypeVest, Vest: &record.Vest{Of: of}}
	rand.Read(e.Idem[:])
	_, err := cl.Append(ctx, e)
	return err == nil
}

// explainPayout tells the user what happens next. The withdrawal stands even if the exchange cannot be reached.
func (t Commands) explainPayout(
	ctx context.Context, cl *client.Client, key identity.Key, terms record.ExchangeTerms, amount record.Amount,
) {
	if terms.Price > 0 {
		t.State("worth", exchange.Worth(terms, amount).String()+" now; the price may change before you are paid")
	} else {
		t.State("worth", "not set, because this mesh has no price for credits; agree on one with the operator")
	}
	if terms.URL == "" {
		t.State("next", "the operator pays you and confirms it; until then the credits show as pending")
		t.Hint("details", "if the operator lacks your payment details, send them privately with your account ID")
		return
	}
	link, err := exchange.Ask(ctx, cl, key, terms, exchange.Request{})
	switch refusal, _ := errors.AsType[*wire.Error](err); {
	case refusal != nil && refusal.Code == wire.Invalid && refusal.Next != "":
		t.State("next", "say where to send the money: "+refusal.Next)
	case err != nil:
		t.State("next", fmt.Sprintf("check your payout details with meshctl account payout (%v)", err))
	case link != "":
		t.State("next", "say where to send the money: "+link)
	default:
		t.State("next", "the exchange pays it; granted credits first need the operator's approval")
	}
}

type linkView struct {
	URL string `json:"url,omitempty"`
}

func (t Commands) payout(c *cli.Context) error {
	contact, errContact := exchange.ParseContact(c.String("email"), c.String("country"))
	key, err := signer(c)
	if err = cmp.Or(errContact, err); err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		terms, err := termsOf(ctx, cl)
		if err != nil {
			return err
		}
		if terms.URL == "" {
			return &term.Refusal{Status: 5, Text: "the operator pays withdrawals by hand", Next: "meshctl exchange show"}
		}
		handover.Report(ctx, "request", key.ID(), contact)
		link, err := exchange.Ask(ctx, cl, key, terms, exchange.Request{Contact: contact})
		if err != nil {
			return err
		}
		return term.Show(t.Terminal, c, linkView{link}, []term.Column[linkView]{
			{Head: "payout details", Cell: func(v linkView) string { return cmp.Or(v.URL, "complete") }},
		})
	})
}

type orderView struct {
	Credits record.Amount `json:"amount_ucr"`
	exchange.Money
	URL          string `json:"url,omitempty"`
	Instructions string `json:"instructions,omitempty"`
	Reference    string `json:"reference,omitempty"` // what a buyer quotes with a payment by hand
}

func (t Commands) buy(c *cli.Context, args []string) error {
	credits, errAmount := amountOf(c, args[0])
	key, err := signer(c)
	if err = cmp.Or(errAmount, err); err != nil {
		return err
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		terms, err := termsOf(ctx, cl)
		if err != nil {
			return err
		}
		v := orderView{Credits: credits, Money: exchange.Cost(terms, credits)}
		if terms.URL == "" {
			v.Instructions, v.Reference = cmp.Or(terms.Instructions, "ask the operator"), cl.ID().String()
			err = cl.CheckAdmitted(ctx, cl.ID())
		} else {
			v.URL, err = exchange.Ask(ctx, cl, key, terms, exchange.Request{Buy: credits})
		}
		if err != nil {
			return err
		}
		defer t.Hint("next", "the credits arrive after the payment: meshctl account show")
		return term.Show(t.Terminal, c, v, []term.Column[orderView]{
			{Head: "pay", Cell: func(v orderView) string { return cmp.Or(v.URL, v.Instructions) }},
			{Head: "reference", Cell: func(v orderView) string { return v.Reference }},
			{Head: "credits", Cell: func(v orderView) string { return humanize.Credits(v.Credits) + " cr" }},
			{Head: "price", Cell: func(v orderView) string { return v.Money.String() }},
		})
	})
}

type withdrawalView struct {
	ID       record.Ref      `json:"withdrawal"`
	Account  record.NodeID   `json:"account"`
	Time     term.Stamp      `json:"time"`
	Amount   record.Amount   `json:"amount_ucr"`
	Granted  record.Amount   `json:"granted_ucr"`
	Invited  record.Amount   `json:"invited_ucr"` // the part of Granted that was earned from invitations
	Worth    *exchange.Money `json:"worth,omitempty"`
	External string          `json:"external"`
	Status   string          `json:"status"`
	Outcome  string          `json:"outcome,omitempty"` // "paid" or "cancelled", once the status is "ended"
}

func viewWithdrawal(w client.Withdrawal, terms record.ExchangeTerms) withdrawalView {
	return withdrawalView{w.ID, record.NodeID(w.From.Owner), term.Stamp(w.Time), w.Amount, w.Amount - w.Purchased,
		w.Invited, exchange.WorthOf(w, terms), w.External, exchange.Status(w, terms), ""}
}

func withdrawalColumns() []term.Column[withdrawalView] {
	return []term.Column[withdrawalView]{
		{Head: "withdrawal", Cell: func(v withdrawalView) string { return v.ID.String()[:12] }},
		term.PartyColumn("account", func(v withdrawalView) record.NodeID { return v.Account }),
		{Head: "credits", Cell: func(v withdrawalView) string { return humanize.Credits(v.Amount) }},
		{Head: "granted", Cell: func(v withdrawalView) string { return humanize.Credits(v.Granted) }},
		{Head: "from invitations", Cell: func(v withdrawalView) string { return humanize.Credits(v.Invited) }},
		{Head: "worth", Cell: func(v withdrawalView) string {
			if v.Worth == nil {
				return ""
			}
			return v.Worth.String()
		}},
		{Head: "age", Cell: func(v withdrawalView) string { return v.Time.Age() }},
		{Head: "status", Cell: func(v withdrawalView) string { return cmp.Or(v.Outcome, v.Status) }},
		{Head: "external", Cell: func(v withdrawalView) string { return v.External }, Wide: true},
	}
}

func (t Commands) listWithdrawals(c *cli.Context) error {
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		terms, errTerms := cl.ExchangeTerms(ctx)
		all, err := cl.Withdrawals(ctx, 0)
		if err = cmp.Or(errTerms, err); err != nil {
			return err
		}
		var rows []withdrawalView
		for _, w := range all {
			if !w.Ended || c.Bool("all") {
				rows = append(rows, viewWithdrawal(w, terms))
			}
		}
		if c.Bool("all") {
			if err := addOutcomes(ctx, cl, rows); err != nil {
				return err
			}
		}
		return term.List(t.Terminal, c, rows, withdrawalColumns())
	})
}

// addOutcomes reads the entries that ended withdrawals, because the ledger's state does not say whether one was paid.
func addOutcomes(ctx context.Context, cl *client.Client, rows []withdrawalView) error {
	outcomes := map[record.Ref]string{}
	for e, err := range cl.Entries(ctx, wire.QueryRequest{Kind: record.TypeConfirm}) {
		if err != nil {
			return err
		}
		outcomes[e.Value.Confirm.Withdrawal] = "cancelled"
		if e.Value.Confirm.Paid {
			outcomes[e.Value.Confirm.Withdrawal] = "paid"
		}
	}
	for i := range rows {
		rows[i].Outcome = outcomes[rows[i].ID]
	}
	return nil
}

// findWithdrawal returns the one withdrawal whose ID starts with a prefix.
func findWithdrawal(ctx context.Context, cl *client.Client, prefix string) (w client.Withdrawal, _ error) {
	all, err := cl.Withdrawals(ctx, 0)
	if err != nil {
		return w, err
	}
	all = slices.DeleteFunc(all, func(w client.Withdrawal) bool { return !strings.HasPrefix(w.ID.String(), prefix) })
	if len(all) != 1 {
		return w, &term.Refusal{Status: 5, Next: "meshctl exchange withdrawals",
			Text: fmt.Sprintf("%d withdrawals have an ID that starts with %s", len(all), prefix)}
	}
	return all[0], nil
}

func checkWithdrawalID(c *cli.Context, s string) error {
	if _, _, err := record.IDRange(s); err != nil || len(s) < 12 {
		return term.Usage("meshctl exchange withdrawals", "%s%.60q is not the ID of a withdrawal",
			term.Prefix(term.CommandName(c)), s)
	}
	return nil
}

func (t Commands) approveWithdrawal(c *cli.Context, args []string) error {
	if err := checkWithdrawalID(c, args[0]); err != nil {
		return err
	}
	return t.asMint(c, func(ctx context.Context, cl *client.Client) error {
		w, err := findWithdrawal(ctx, cl, args[0])
		if err != nil {
			return err
		}
		if w.Payout == nil {
			p, err := exchange.Approve(ctx, cl, w)
			w.Payout = &p
			if err != nil {
				return err
			}
		}
		return term.Show(t.Terminal, c, viewWithdrawal(w, record.ExchangeTerms{}), withdrawalColumns())
	})
}

func (t Commands) confirm(c *cli.Context, args []string) error {
	if err := checkWithdrawalID(c, args[0]); err != nil {
		return err
	}
	if c.Bool("cancel") == c.IsSet("external") {
		return term.Usage("meshctl account confirm --help",
			"account confirm: specify either --external REF (the payment's reference) or --cancel")
	}
	key, err := signer(c)
	if err != nil {
		return err
	}
	return t.asMint(c, func(ctx context.Context, cl *client.Client) error {
		w, errFind := findWithdrawal(ctx, cl, args[0])
		name, err := record.ParseRef(args[0]) // A full ID also works if the keepers are too old to list withdrawals.
		if err != nil {
			name = w.ID
			if errFind != nil {
				return errFind
			}
		}
		outcome := "paid"
		if c.Bool("cancel") {
			outcome = "cancelled"
		}
		err = t.send(ctx, c, cl, key, exchange.Confirmation(record.Confirm{
			Withdrawal: name, Paid: !c.Bool("cancel"), External: c.String("external"), Approved: c.Bool("force"),
		}))
		if w.Ended && term.Status(err) == term.Codes[wire.Invalid] {
			return alreadyEnded(ctx, cl, w.ID)
		}
		if err == nil && errFind == nil {
			t.State(outcome, fmt.Sprintf("%s cr of account %s", humanize.Credits(w.Amount),
				record.NodeID(w.From.Owner).Short()))
		}
		return err
	})
}

// alreadyEnded explains why an ended withdrawal cannot end in another way. The ledger's own refusal names only an
// idempotency key.
func alreadyEnded(ctx context.Context, cl *client.Client, id record.Ref) error {
	rows := []withdrawalView{{ID: id}}
	if err := addOutcomes(ctx, cl, rows); err != nil {
		return err
	}
	return term.Usage("meshctl exchange withdrawals --all", "withdrawal %.12s was already %s, which cannot be changed",
		id, cmp.Or(rows[0].Outcome, "ended"))
}

// asMint connects like localnode.Connect, but fails early unless the user's key is the mint.
func (t Commands) asMint(c *cli.Context, use localnode.UseFunc) error {
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		if err := mintOnly(cl.Mesh().Value, cl.ID(), nil); err != nil {
			return err
		}
		return use(ctx, cl)
	})
}
