package jobspec

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// trust returns the job's record.Trust, which it creates if necessary.
func (d *Options) trust() *record.Trust {
	if d.Needs.Trust == nil {
		d.Needs.Trust = &record.Trust{}
	}
	return d.Needs.Trust
}

// The lowest badge and grade require nothing.

func setBadge(d *Options, s Setting) error {
	b, err := record.ParseBadge(s.Text)
	if b != record.NoBadge {
		d.trust().Badge = b
	}
	return err
}

func setIsolation(d *Options, s Setting) error {
	i, err := record.ParseIsolation(s.Text)
	if i != record.BasicIsolation {
		d.trust().Isolation = i
	}
	return err
}

func setProvider(d *Options, s Setting) error {
	for name := range strings.SplitSeq(s.Text, ",") {
		name = strings.ToLower(strings.TrimSpace(name))
		isPrefix := name != "" && len(name) <= 52 && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz234567") == ""
		if !isPrefix && !members.IsName(name) {
			return fmt.Errorf("%q: expected the name or ID of a node or of an owner's account, or a prefix of a node's ID",
				s.Text)
		}
		if d.providerPrefixes = append(d.providerPrefixes, name); len(d.providerPrefixes) > record.MaxProviders {
			return fmt.Errorf("a job lists at most %d providers; name their owner's account instead",
				record.MaxProviders)
		}
	}
	return nil
}

// resolveProviders expands the values of --provider. A prefix must match one connected node, and a full ID need not.
func (d *Options) resolveProviders(ctx context.Context, cl *client.Client) error {
	var nodes []wire.NodeInfo
	for _, prefix := range d.providerPrefixes {
		id, err := record.ParseNodeID(prefix)
		if err != nil {
			if nodes == nil {
				if nodes, err = d.connectedNodes(ctx, cl); err != nil {
					return err
				}
			}
			if prefix, err = members.Expand(ctx, cl, prefix, members.Account, idsOf(nodes)); err != nil {
				return err
			}
			if id, err = providerNamed(nodes, prefix); err != nil {
				return err
			}
		}
		if t := d.trust(); !slices.Contains(t.Providers, id) {
			t.Providers = append(t.Providers, id)
		}
	}
	if len(d.providerPrefixes) == 0 {
		return nil
	}
	return addAccounts(ctx, cl, d.trust())
}

// addAccounts extends a job's list of allowed providers with the account of each key in it, because the market knows a
// node's owner only by its account.
func addAccounts(ctx context.Context, cl *client.Client, t *record.Trust) error {
	accounts, err := cl.Accounts(ctx, t.Providers...)
	if err != nil {
		return err
	}
	for _, id := range t.Providers {
		if !slices.Contains(t.Providers, accounts[id]) && len(t.Providers) < record.MaxProviders {
			t.Providers = append(t.Providers, accounts[id])
		}
	}
	return nil
}

func providerNamed(nodes []wire.NodeInfo, prefix string) (id record.NodeID, _ error) {
	if id, err := record.ParseNodeID(prefix); err == nil {
		return id, nil
	}
	found := 0
	for _, n := range nodes {
		if strings.HasPrefix(n.ID.String(), prefix) {
			id, found = n.ID, found+1
		}
	}
	if found != 1 {
		return id, term.Usage("meshctl market offers",
			"--provider: %q matches %d connected nodes; give the full ID", prefix, found)
	}
	return id, nil
}
