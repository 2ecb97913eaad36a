package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"idlemesh/cli/internal/exchange"
	"idlemesh/cli/internal/invitation"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// The handlers in this file leave it to the ledger to refuse a user who is not an operator.

type formsView struct {
	Operator bool
	Deposit  string // ledger index of the deposit that was just made
	Repeated bool
}

func operatorForms(r *http.Request, cl *client.Client) (any, error) {
	return formsView{cl.IsOperator(), r.FormValue("deposit"), r.FormValue("repeated") == "true"}, nil
}

type memberView struct {
	Party party
	Since record.Millis
	Nodes []party
	wire.BalanceReply
}

type membersView struct {
	Newest      []memberView
	Count, More int
}

// memberList returns the newest accounts, each with the nodes that it owns.
func memberList(r *http.Request, cl *client.Client) (any, error) {
	all, err := members.List(r.Context(), cl)
	if err != nil {
		return nil, err
	}
	owned := map[record.NodeID][]party{}
	for _, m := range all {
		owned[m.Owner] = append(owned[m.Owner], party{m.ID, m.Name})
	}
	all = slices.DeleteFunc(all, func(m members.Member) bool { return m.Owner != record.NodeID{} })
	rows, _ := strconv.Atoi(r.FormValue("members"))
	v := membersView{Count: len(all)}
	if rows = max(rows, pageRows); rows < len(all) {
		v.More = 5 * rows
	}
	for _, m := range newest(all, rows) {
		b, err := cl.Balance(r.Context(), m.ID)
		if err != nil {
			return nil, err
		}
		v.Newest = append(v.Newest, memberView{party{m.ID, m.Name}, m.Since, owned[m.ID], b})
	}
	return v, nil
}

type invitationsView struct {
	Operator bool
	All      []invitation.View
}

func invitations(r *http.Request, cl *client.Client) (any, error) {
	all, err := invitation.List(r.Context(), cl)
	return invitationsView{cl.IsOperator(), all[:min(len(all), pageRows)]}, err
}

// invite shows the new invitation in its reply, because a redirect would put the secret into the browser's history.
// Reloading that reply shows the same invitation.
func (d *Dashboard) invite(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	terms, err := invitation.ParseTerms(r.PostFormValue, time.Now())
	if err != nil {
		return term.Usage("", "%v", err)
	}
	v, err := oncePerForm(&d.invited, r, func(ctx context.Context) (invitation.View, error) {
		return invitation.Create(ctx, cl, d.user.Home, terms)
	})
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	return d.templates.ExecuteTemplate(w, "invited", pageData{Request: r, d: d, Invite: &v})
}

func revokeInvitation(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	id, err := record.ParseNodeID(r.PathValue("id"))
	if err != nil {
		return term.Usage("", "%v", err)
	}
	return redirect(w, r, "/operator#invitations", cl.RevokeInvitation(r.Context(), id))
}

func deposit(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	ctx := r.Context()
	amount, err := record.ParseAmount(strings.TrimSpace(r.PostFormValue("credits")))
	if err != nil {
		return term.Usage("", "credits: %v", err)
	}
	to, err := ledgerview.FindParty(ctx, cl, r.PostFormValue("account"), members.Account)
	if err != nil {
		return err
	}
	before, err := cl.Head(ctx)
	if err != nil {
		return err
	}
	// Without a reference, the form's nonce keeps a repeated submission from paying twice.
	external := cmp.Or(strings.TrimSpace(r.PostFormValue("external")), r.PostFormValue("nonce"))
	at, err := cl.Deposit(ctx, to, amount, external)
	return redirect(w, r, fmt.Sprintf("/operator?deposit=%d&repeated=%v#forms", at.Index, at.Index < before.Size), err)
}

func pendingWithdrawals(ctx context.Context, cl *client.Client) ([]client.Withdrawal, error) {
	all, err := cl.Withdrawals(ctx, 0)
	return slices.DeleteFunc(all, func(w client.Withdrawal) bool { return w.Ended }), err
}

type withdrawalView struct {
	client.Withdrawal
	Account party
	Granted record.Amount
	Worth   *exchange.Money
	Status  string
}

type withdrawalsView struct {
	Operator, ByHand bool
	All              []withdrawalView
}

func withdrawals(r *http.Request, cl *client.Client) (any, error) {
	terms, errTerms := cl.ExchangeTerms(r.Context())
	pending, err := pendingWithdrawals(r.Context(), cl)
	owner := func(w client.Withdrawal) record.NodeID { return record.NodeID(w.From.Owner) }
	v := withdrawalsView{Operator: cl.IsOperator(), ByHand: terms.URL == ""}
	names := lookUp(r.Context(), cl, pending, owner)
	for _, w := range pending {
		v.All = append(v.All, withdrawalView{
			w, names.Of(owner(w)), w.Amount - w.Purchased, exchange.WorthOf(w, terms), exchange.Status(w, terms),
		})
	}
	return v, cmp.Or(errTerms, err)
}

func endWithdrawal(w http.ResponseWriter, r *http.Request, cl *client.Client) error {
	pending, err := pendingWithdrawals(r.Context(), cl)
	i := slices.IndexFunc(pending, func(w client.Withdrawal) bool { return w.ID.String() == r.PathValue("id") })
	if err != nil || i < 0 {
		return cmp.Or[error](err, &term.Refusal{Status: 5, Text: "this withdrawal is no longer pending"})
	}
	c := record.Confirm{Withdrawal: pending[i].ID}
	switch r.PostFormValue("action") {
	case "approve":
		_, err = exchange.Approve(r.Context(), cl, pending[i])
		return redirect(w, r, "/operator#withdrawals", err)
	case "paid":
		c.Paid, c.External = true, strings.TrimSpace(r.PostFormValue("external"))
	case "cancel":
	default:
		return term.Usage("", "the action must be approve, paid or cancel")
	}
	_, err = cl.Append(r.Context(), exchange.Confirmation(c))
	return redirect(w, r, "/operator#withdrawals", err)
}
