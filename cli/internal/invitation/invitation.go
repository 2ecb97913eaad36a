// Package invitation creates and lists invitations for the commands and the dashboard.
package invitation

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// A View is the printed form of an invitation.
type View struct {
	ID      record.NodeID `json:"id"`
	Invite  string        `json:"invite,omitempty"` // the secret text, known only when the invitation is created
	State   string        `json:"state"`
	Used    uint32        `json:"used"`
	Uses    uint32        `json:"uses"`
	Credits record.Amount `json:"credits_ucr"`
	Expires term.Stamp    `json:"expires"`
	Note    string        `json:"note,omitempty"`
}

func view(id record.NodeID, x account.Invitation) View {
	return View{ID: id, State: x.State(record.At(time.Now())), Used: x.Used, Uses: x.Terms.Uses, Credits: x.Terms.Credits,
		Expires: term.Stamp(x.Terms.Expires), Note: x.Terms.Note}
}

// Left returns the time until an open invitation expires, and "" for any other.
func (v View) Left() string {
	if v.State != "open" {
		return ""
	}
	return humanize.Age(record.Millis(v.Expires) - record.At(time.Now()))
}

// ParseTerms reads the settings credits, uses, expires and note. Its error starts with the name of the wrong one.
func ParseTerms(value func(name string) string, now time.Time) (x record.Invitation, err error) {
	get := func(name string) string { return strings.TrimSpace(value(name)) }
	if x.Credits, err = record.ParseAmount(get("credits")); err != nil {
		return x, fmt.Errorf("credits: %w", err)
	}
	if x.Uses, err = jobspec.Count(get("uses")); err != nil {
		return x, fmt.Errorf("uses: %w", err)
	}
	expiry, err := jobspec.ParseExpiry(get("expires"), now)
	if err != nil {
		return x, fmt.Errorf("expires: %w", err)
	}
	if x.Expires, x.Note = record.At(expiry), get("note"); len(x.Note) > 128 || !utf8.ValidString(x.Note) {
		return x, errors.New("note: must be at most 128 bytes of UTF-8")
	}
	return x, nil
}

// Create records an invitation that names the gateways' addresses that the home knows.
func Create(ctx context.Context, cl *client.Client, home string, terms record.Invitation) (View, error) {
	var addrs []string
	for _, a := range localnode.KnownAddresses(home, cl.Mesh().Value.Gateways) {
		addrs = append(addrs, a.Addr)
	}
	if len(addrs) == 0 {
		return View{}, term.Usage("meshctl mesh address HOST:PORT", "no gateway has an address that others could use")
	}
	if err := introduceOperator(ctx, cl, home); err != nil {
		return View{}, err
	}
	invite := client.NewInvite(cl.Mesh().Ref(), addrs)
	v := view(invite.ID(), account.Invitation{Terms: terms})
	v.Invite = invite.Encode()
	return v, client.Retry(ctx, func() error { return cl.Invite(ctx, invite, terms) })
}

// introduceOperator gives a team's operator what the other members get when they join: a name, and the first place on
// its own node. The ledger does not run yet during `mesh init`, so that happens before the first colleague can join.
func introduceOperator(ctx context.Context, cl *client.Client, home string) error {
	key, ok := localnode.ExistingKey(localnode.KeyFile(home))
	if !cl.IsTeam() || !ok {
		return nil
	}
	return client.Retry(ctx, func() error { return localnode.User{Home: home, Key: key}.Introduce(ctx, cl, "operator") })
}

// List returns the mesh's invitations, newest first.
func List(ctx context.Context, cl *client.Client) (all []View, _ error) {
	list, err := cl.Invitations(ctx)
	for _, x := range list {
		all = append(all, view(x.Terms.Key.ID(), x))
	}
	return all, err
}

// OpenTo returns the open invitations whose secrets a member knows, because it has used or created them. It also counts
// the other open ones.
func OpenTo(ctx context.Context, cl *client.Client, m members.Member) (known []record.NodeID, others int, _ error) {
	authors := map[record.NodeID]record.NodeID{}
	for e, err := range cl.Entries(ctx, wire.QueryRequest{Kind: record.TypeInvitation}) {
		if err != nil {
			return nil, 0, err
		}
		authors[e.Value.Invitation.Key.ID()] = e.By()
	}
	accounts, err := cl.Accounts(ctx, slices.Collect(maps.Values(authors))...)
	if err != nil {
		return nil, 0, err
	}
	all, err := List(ctx, cl)
	for _, v := range all {
		switch {
		case v.State != "open":
		case slices.Contains(m.Invitations, v.ID) || accounts[authors[v.ID]] == m.ID:
			known = append(known, v.ID)
		default:
			others++
		}
	}
	return known, others, err
}
