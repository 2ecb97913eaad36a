package ledgerview

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"idlemesh/cli/internal/members"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
	"idlemesh/mesh/client"
)

// minPrefix is the shortest prefix that stands for an ID. Tables print 12 characters. Someone who wants another party's
// credits can generate a key that matches a shorter prefix, and is then the only match until that party's first entry.
const minPrefix = 12

// CheckID returns an error unless a text is an ID or a long enough prefix of one.
func CheckID(s string) error {
	_, _, err := record.IDRange(cleanID(s))
	if err == nil && len(cleanID(s)) < minPrefix {
		err = fmt.Errorf("invalid ID %q: give the %d characters that tables show, or all 52", s, minPrefix)
	}
	return err
}

// cleanID removes spaces, and the name that tables print after an ID.
func cleanID(s string) string {
	s, _, _ = strings.Cut(strings.TrimSpace(s), " (")
	return strings.ToLower(s)
}

// A Directory is a Source that can complete IDs.
type Directory interface {
	Source
	Parties(ctx context.Context, prefix string) ([]record.NodeID, error)
}

// FindParty expands the name or the short ID of an account or a node. It knows the parties in the ledger, the mesh's
// members, the connected providers and the IDs in its last argument.
func FindParty(
	ctx context.Context, src Directory, s string, want members.Kind, known ...record.NodeID,
) (id record.NodeID, _ error) {
	if id, found, err := members.Find(ctx, src, strings.TrimSpace(s), want); found || err != nil {
		return id, err
	}
	if err := CheckID(s); err != nil && members.IsName(s) {
		return id, term.Usage("meshctl key show", "no member is named %s, and it is an %v", s, err)
	} else if err != nil {
		return id, term.Usage("meshctl key show", "%v", err)
	}
	prefix := cleanID(s)
	if id, err := record.ParseNodeID(prefix); err == nil {
		return id, nil
	}
	found, err := src.Parties(ctx, prefix)
	if err != nil {
		return id, err
	}
	m := src.Mesh().Value
	for _, x := range slices.Concat(m.Gateways, m.Keepers, m.Witnesses, []record.Member{{Key: m.Mint}}) {
		known = append(known, x.Key.ID())
	}
	if cl, ok := src.(*client.Client); ok && len(found) == 0 {
		for n, err := range cl.Nodes(ctx) {
			if err == nil { // The ledger can be read while no gateway runs.
				known = append(known, n.ID)
			}
		}
	}
	for _, x := range known {
		if strings.HasPrefix(x.String(), prefix) && !slices.Contains(found, x) {
			found = append(found, x)
		}
	}
	switch len(found) {
	case 0:
		return id, &term.Refusal{Status: 5, Text: "no account or node of this mesh has an ID that starts with " + prefix,
			Next: "ask its owner for the whole ID, which meshctl key show prints"}
	case 1:
		return found[0], nil
	}
	return id, &term.Refusal{Status: 5, Next: "give more of the ID",
		Text: fmt.Sprintf("%s is ambiguous: it matches %s and %s", prefix, found[0], found[1])}
}

// TenantKeys returns all IDs that stand for the same accounts as a policy's listed tenants, among the listed IDs and
// the buyers of the sales.
func TenantKeys(
	ctx context.Context, cl *client.Client, listed []record.NodeID, sold []sales.Sale,
) ([]record.NodeID, error) {
	if len(listed) == 0 {
		return nil, nil
	}
	ids := slices.Clone(listed)
	for _, sale := range sold {
		ids = append(ids, sale.Tenant)
	}
	accounts, err := cl.Accounts(ctx, ids...)
	isListed := map[record.NodeID]bool{}
	for _, id := range listed {
		isListed[accounts[id]] = true
	}
	var keys []record.NodeID
	for id, account := range accounts {
		if isListed[account] {
			keys = append(keys, id)
		}
	}
	return keys, err
}
