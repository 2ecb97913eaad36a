package localnode

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/text/unicode/norm"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// JoinVariable is the environment variable that stands for `node run --join`.
const JoinVariable = "IDLEMESH_JOIN"

// usedInvitationFile names the last invitation with which the home has joined.
func usedInvitationFile(home string) string { return filepath.Join(home, "invitation") }

func (u User) hasUsed(v client.Invite) bool {
	m, member, _ := JoinedMesh(u.Home) // Join reports a mesh file that cannot be read.
	used, _ := os.ReadFile(usedInvitationFile(u.Home))
	return member && m.Ref() == v.Mesh && string(used) == v.ID().String()
}

// JoinOnce is like Join, but trusts an earlier join with the same invitation. A node that is restarted with the same
// --join therefore needs no keeper.
func (u User) JoinOnce(ctx context.Context, where string) error {
	if v, err := client.ParseInvite(where); err == nil && u.hasUsed(v) {
		return nil
	}
	return u.Join(ctx, where)
}

// accept joins a mesh with an invitation. The home gets the mesh file only once the ledger has admitted it.
func (u User) accept(ctx context.Context, v client.Invite) error {
	old, member, err := JoinedMesh(u.Home)
	if err != nil {
		return err
	}
	if member && old.Ref() != v.Mesh {
		return errOtherMesh(old)
	}
	if u.hasUsed(v) && u.Joined(ctx, old, checkOwnAdmission) == nil { // The ledger may have lost the member since.
		return nil
	}
	cfg := u.ClientConfig()
	if !member {
		cfg.Members = "" // A stored chain belongs to another mesh.
	}
	var (
		m    SignedMesh
		addr string
	)
	for _, addr = range v.Addrs {
		if m, _, err = cfg.Join(ctx, u.Key, addr, v.Mesh); err == nil || ctx.Err() != nil {
			break
		}
	}
	if err == nil {
		_, err = u.Through(ctx, m, cfg, func(ctx context.Context, cl *client.Client) error { return u.enrol(ctx, cl, v) })
	}
	if err == nil {
		err = u.store(ctx, m, addr, member)
	}
	if err != nil {
		return err
	}
	return atomicfile.WriteFile(usedInvitationFile(u.Home), []byte(v.ID().String()))
}

// checkMember returns an error unless the user's key already belongs to a mesh that this home has not joined, as after
// the key was restored from a backup. A node that the mesh names needs no ledger to join, because the ledger may be
// waiting for that node.
func (u User) checkMember(ctx context.Context, m SignedMesh, cfg client.Config) error {
	if node, exists := ExistingKey(NodeKeyFile(u.Home)); exists {
		isNode := func(x record.Member) bool { return x.Key.ID() == node.ID() }
		if slices.ContainsFunc(slices.Concat(m.Value.Keepers, m.Value.Gateways, m.Value.Witnesses), isNode) {
			return nil
		}
	}
	_, err := u.Through(ctx, m, cfg, checkOwnAdmission)
	return err
}

func checkOwnAdmission(ctx context.Context, cl *client.Client) error {
	return cl.CheckAdmitted(ctx, cl.ID())
}

// enrol uses an invitation, and introduces the new member. Every step can be repeated.
func (u User) enrol(ctx context.Context, cl *client.Client, v client.Invite) error {
	if err := client.Retry(ctx, func() error { return cl.Redeem(ctx, v) }); err != nil {
		if refusal, ok := errors.AsType[*wire.Error](err); ok && refusal.Code == wire.Funds {
			return &term.Refusal{Status: 6, Text: "join: " + refusal.Text,
				Next: "try again tomorrow (UTC), or tell the operator"}
		} else if ok && refusal.Code == wire.Denied {
			return &term.Refusal{Status: 4, Text: "join: " + refusal.Text[strings.LastIndex(refusal.Text, ": ")+2:]}
		}
		return fmt.Errorf("join: %w", err)
	}
	if err := checkOwnAdmission(ctx, cl); err != nil { // A member that was removed can repeat its old entry.
		return fmt.Errorf("join: %w", err)
	}
	return u.Introduce(ctx, cl, v.ID().String())
}

// Introduce names the home's account and node, and makes the account the node's owner. It does so once for each
// occasion, so that repeating it undoes no later change.
func (u User) Introduce(ctx context.Context, cl *client.Client, occasion string) error {
	node, err := identity.Open(NodeKeyFile(u.Home))
	if err != nil {
		return err
	}
	account, errAccount := cl.ActiveAccount(ctx, u.Key.ID())
	owner, errOwner := cl.Owner(ctx, node.ID())
	names, errNames := cl.Names(ctx, u.Key.ID(), node.ID())
	consent, errSign := record.Sign(node, record.Owned{Owner: account})
	if err = cmp.Or(errAccount, errOwner, errNames, errSign); err == nil && owner == (record.NodeID{}) {
		_, err = cl.Append(ctx, record.Entry{
			Kind: record.TypeOwn, Own: &record.Own{Node: &consent},
			Idem: sha256.Sum256([]byte("own" + occasion + node.ID().String())),
		})
	}
	if err != nil {
		return err
	}
	name := u.Name
	if name == "" && cl.IsTeam() { // A market's ledger is public, and a host name is often its owner's name.
		name = hostName()
	}
	for _, key := range []identity.Key{u.Key, node} {
		if err == nil && name != "" && (names[key.ID()] == "" || u.Name != "") {
			_, err = cl.AppendAs(ctx, key, record.Entry{Kind: record.TypeName,
				Idem: sha256.Sum256([]byte("name" + occasion + name)), Naming: &record.Naming{Name: name}})
		}
		if wire.Is(err, wire.Funds) && u.Name == "" { // The day's free entries are used up, and a name is optional.
			return nil
		}
	}
	return err
}

// CheckAdmitted returns an error if a mesh that began as invited-only says that a node is not a member. An unreachable
// mesh is no error, because a node waits for it.
func (u User) CheckAdmitted(ctx context.Context, m SignedMesh, node record.NodeID) error {
	if !m.Value.Params.Access.InvitedOnly {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, u.timeout())
	defer cancel()
	err := u.Joined(ctx, m, func(ctx context.Context, cl *client.Client) error { return cl.CheckAdmitted(ctx, node) })
	if wire.Is(err, wire.Denied) {
		return err
	}
	return nil
}

// CleanName trims a typed name and composes its accents, which some systems send as separate characters.
func CleanName(s string) string { return norm.NFC.String(strings.TrimSpace(s)) }

// hostName returns the first label of this machine's name, or "" if that is not a valid name.
func hostName() string {
	name, _ := os.Hostname()
	name, _, _ = strings.Cut(name, ".")
	if (record.Naming{Name: name}).Validate() != nil {
		return ""
	}
	return name
}

// HowToGetCredits returns the next step for a user who has too few credits.
func HowToGetCredits(ctx context.Context, cl *client.Client) string {
	if cl.Mesh().Value.Mint.ID() == cl.ID() {
		return fmt.Sprintf("meshctl account deposit %s 10 --external REF", cl.ID())
	}
	if terms, _ := cl.ExchangeTerms(ctx); terms.Price > 0 {
		return "meshctl account buy 10"
	}
	return "ask the operator for an invitation with credits, or for a deposit to " + cl.ID().String()
}

// WithCreditHint says how to get credits if a job's err is about funds. It returns any other error unchanged.
func WithCreditHint(ctx context.Context, cl *client.Client, err error) error {
	if !wire.Is(err, wire.Funds) || cl.IsTeam() {
		return err
	}
	b, errBalance := cl.Balance(ctx, cl.ID())
	if errBalance != nil {
		return err
	}
	next := HowToGetCredits(ctx, cl)
	if b.Earned > 0 {
		next = fmt.Sprintf("meshctl account transfer %s %v --earned", cl.ID().Short(), b.Earned)
	}
	if debt, _ := cl.Debt(ctx, cl.ID()); b.Free > 0 && debt == 0 {
		if !wire.Has(err, wire.ShortOfCredits) {
			return err // The cause is a quota, and the error names its own next step.
		}
		next = "a lower --max-total, which is only held until the job ends, or: " + next
	}
	return &term.Refusal{Status: term.Status(err), Text: err.Error(), Next: next}
}
