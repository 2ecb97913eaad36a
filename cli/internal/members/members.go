// Package members lists a mesh's accounts and nodes from its ledger, and finds them by name.
//
// Anyone can take any name. A name therefore stands for a member only while no other member has it, and never if it
// could be the ID that a table prints. The functions are safe for concurrent use.
package members

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// A Ledger is a keeper or a local copy.
type Ledger interface {
	Query(context.Context, wire.QueryRequest) iter.Seq2[wire.Row, error]
}

// A Directory is a Ledger that can complete IDs.
type Directory interface {
	Ledger
	Parties(ctx context.Context, prefix string) ([]record.NodeID, error)
}

// A Member is an account or a node.
type Member struct {
	ID    record.NodeID
	Name  string
	Owner record.NodeID // zero unless the member is a node with an owner
	Since record.Millis
	// Invitations lists those that the member has used, and whose secrets it therefore knows.
	Invitations []record.NodeID
	// Restrictions holds an operator's directives. A node also counts as removed if its owner is.
	account.Restrictions
}

// List returns everyone who has joined, taken a name, received a deposit or been given an owner, oldest first.
func List(ctx context.Context, l Ledger) ([]Member, error) {
	return replay(ctx, l, record.TypeName, record.TypeJoin, record.TypeDeposit)
}

// replay returns the members that appear in the entries of the given kinds, or in those about keys, owners and
// directives.
func replay(ctx context.Context, l Ledger, kinds ...record.EntryType) (all []Member, _ error) {
	for kind := record.TypeRegister; kind <= record.TypeOwn; kind++ {
		kinds = append(kinds, kind)
	}
	if isTeam(l) {
		kinds = append(kinds, record.TypeDirective)
	}
	var entries []wire.OpenRow
	for _, kind := range kinds {
		q := wire.QueryRequest{Kind: kind}
		for e, err := range wire.OpenRows(q, l.Query(ctx, q)) {
			if err != nil {
				return nil, err
			}
			entries = append(entries, e)
		}
	}
	slices.SortFunc(entries, func(a, b wire.OpenRow) int { return cmp.Compare(a.Index, b.Index) })
	var owners account.Owners
	for _, e := range entries {
		owners.Apply(e.By(), e.Time, e.Value)
	}
	index := map[record.NodeID]int{}
	member := func(key record.NodeID, at record.Millis) *Member {
		id := owners.Account(key)
		if _, known := index[id]; !known {
			index[id] = len(all)
			m := Member{ID: id, Owner: owners.Of(key), Since: at, Restrictions: owners.Restrictions(key)}
			m.Removed = m.Removed || owners.Restrictions(m.Owner).Removed
			all = append(all, m)
		}
		return &all[index[id]]
	}
	for _, e := range entries {
		switch v := e.Value; {
		case v.Naming != nil && v.Naming.Validate() == nil:
			member(e.By(), e.Time).Name = v.Naming.Name
		case v.Join != nil:
			m := member(e.By(), e.Time)
			m.Invitations = append(m.Invitations, v.Join.By())
		case v.Deposit != nil:
			member(v.Deposit.To, e.Time)
		case v.Own != nil && v.Own.Node != nil:
			member(e.By(), e.Time)
			member(v.Own.Node.By(), e.Time)
		}
	}
	return all, nil
}

// isTeam reports whether a ledger says that it belongs to a team, so that it may have directives.
func isTeam(l Ledger) bool {
	described, ok := l.(interface {
		Mesh() record.Signed[record.Mesh]
	})
	return ok && described.Mesh().Value.Params.Team
}

// A Kind chooses between an account and its own node, which get the same name when they join.
type Kind bool

// These are the kinds of member that a command can ask for.
const (
	Account Kind = false
	Node    Kind = true
)

// IsName reports whether a text may stand for a member's name.
func IsName(s string) bool {
	_, _, notID := record.IDRange(strings.ToLower(s))
	return s != "" && (notID != nil || len(s) < len(record.NodeID{}.Short())) && record.Naming{Name: s}.Validate() == nil
}

// WarnIfLikeID prints a warning if a name could be an ID prefix, because commands then do not accept it as a name.
func WarnIfLikeID(t term.Terminal, name string) {
	if name != "" && !IsName(name) {
		t.State("warning", "commands take the name "+name+" for an ID; add a hyphen with meshctl account name")
	}
}

// Find returns the member with a name, ignoring case. It fails if several have it. A member that was removed from a
// team keeps its name only until another takes it.
func Find(ctx context.Context, l Ledger, name string, want Kind) (id record.NodeID, found bool, _ error) {
	if !IsName(name) {
		return id, false, nil
	}
	all, err := replay(ctx, l, record.TypeName)
	all = slices.DeleteFunc(all, func(m Member) bool { return !strings.EqualFold(m.Name, name) })
	matches := slices.DeleteFunc(slices.Clone(all), func(m Member) bool {
		return slices.ContainsFunc(all, func(x Member) bool {
			return want == Node && x.Owner == m.ID || want == Account && x.ID == m.Owner
		})
	})
	if slices.ContainsFunc(matches, func(m Member) bool { return !m.Removed }) {
		matches = slices.DeleteFunc(matches, func(m Member) bool { return m.Removed })
	}
	var ids []string
	for _, m := range matches {
		id, ids = m.ID, append(ids, m.ID.Short())
	}
	if len(ids) > 1 {
		return record.NodeID{}, false, &term.Refusal{Status: 5,
			Text: fmt.Sprintf("%d members are named %s", len(ids), name),
			Next: "give the ID of the one that you mean: " + strings.Join(ids[:min(len(ids), 8)], ", ")}
	}
	return id, len(ids) == 1, err
}

// Expand replaces a name by its member's whole ID, and returns any other text unchanged. It serves arguments that also
// take a short prefix of one of the given IDs, and fails if the text is both. The IDs in the ledger count too, or else
// a stranger could take a prefix as a name, and receive the jobs and secrets of a node while that is offline.
func Expand(ctx context.Context, l Directory, text string, want Kind, ids []record.NodeID) (string, error) {
	id, found, err := Find(ctx, l, text, want)
	if !found {
		return text, err
	}
	if _, _, notID := record.IDRange(text); notID == nil {
		inLedger, err := l.Parties(ctx, text)
		if err != nil {
			return text, err
		}
		ids = slices.Concat(ids, inLedger)
	}
	for _, other := range ids {
		if other != id && strings.HasPrefix(other.String(), text) {
			return text, term.Usage("give the ID", "%s is both the name of %s and the start of %s",
				text, id.Short(), other.Short())
		}
	}
	return id.String(), nil
}
