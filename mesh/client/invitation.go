package client

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"strings"
	"unicode"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// An Invite holds all that a newcomer needs to join a mesh. Anyone who has it can use it, so treat it as a secret.
type Invite struct {
	Mesh   record.Ref
	Addrs  []string // of gateways, as HOST:PORT
	secret [16]byte
}

const (
	invitePrefix = "invite-"
	// maxInviteAddrs keeps an invite short enough to paste.
	maxInviteAddrs = 3
	maxInviteText  = 4096
)

var inviteEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// NewInvite returns an invite with a random secret. It is valid once Client.Invite has recorded it.
func NewInvite(mesh record.Ref, addrs []string) Invite {
	v := Invite{Mesh: mesh, Addrs: addrs[:min(len(addrs), maxInviteAddrs)]}
	rand.Read(v.secret[:])
	return v
}

// Encode returns the text that an operator passes on. It has a checksum, and no character that a shell interprets.
func (v Invite) Encode() string {
	b := slices.Concat(v.Mesh[:], v.secret[:], []byte(strings.Join(v.Addrs, " ")))
	return invitePrefix + inviteEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)))
}

// cleanInvite removes what mail and chat programs add to an invite: spaces, line breaks, invisible characters, quotes,
// a full stop and capital letters.
func cleanInvite(s string) string {
	return strings.Trim(strings.Map(func(r rune) rune {
		switch {
		case unicode.IsSpace(r) || unicode.Is(unicode.Cf, r):
			return -1
		case unicode.Is(unicode.Dash, r):
			return '-'
		}
		return unicode.ToLower(r)
	}, s), "\"'`<>.“”‘’")
}

// IsInvite reports whether a text starts like an invite, and is not ADDR#MESHID.
func IsInvite(s string) bool {
	return strings.HasPrefix(cleanInvite(s), invitePrefix) && !strings.Contains(s, "#")
}

// ParseInvite reads the text of Invite.Encode. Its error does not quote the text.
func ParseInvite(s string) (v Invite, _ error) {
	const head = len(v.Mesh) + len(v.secret)
	text, ok := strings.CutPrefix(cleanInvite(s[:min(len(s), maxInviteText)]), invitePrefix)
	b, err := inviteEncoding.DecodeString(text)
	end := len(b) - crc32.Size
	if !ok || err != nil || end <= head || binary.BigEndian.Uint32(b[end:]) != crc32.ChecksumIEEE(b[:end]) {
		return v, errors.New("the invitation is incomplete or mistyped; copy all of it again")
	}
	copy(v.secret[:], b[copy(v.Mesh[:], b):])
	if v.Addrs = strings.Fields(string(b[head:end])); len(v.Addrs) == 0 || len(v.Addrs) > maxInviteAddrs {
		return Invite{}, errors.New("the invitation has no usable address; ask the operator for a new one")
	}
	return v, nil
}

func (v Invite) key() ed25519.PrivateKey {
	seed := sha256.Sum256(slices.Concat([]byte("idlemesh/invite"), v.Mesh[:], v.secret[:]))
	return ed25519.NewKeyFromSeed(seed[:])
}

func (v Invite) publicKey() record.PublicKey {
	return record.PublicKey(v.key().Public().(ed25519.PublicKey))
}

// ID identifies the invitation in the ledger. It does not reveal the secret.
func (v Invite) ID() record.NodeID { return v.publicKey().ID() }

// Invite records an invitation with the given terms, whose key it sets. The client's key must be an operator's.
func (c *Client) Invite(ctx context.Context, v Invite, terms record.Invitation) error {
	terms.Key = v.publicKey()
	_, err := c.Append(ctx, record.Entry{Kind: record.TypeInvitation, Idem: record.Ref(v.ID()), Invitation: &terms})
	return err
}

// RevokeInvitation ends an invitation. Its members stay. It is idempotent.
func (c *Client) RevokeInvitation(ctx context.Context, id record.NodeID) error {
	_, err := c.Append(ctx, record.Entry{Kind: record.TypeInvitationEnd, Idem: sha256.Sum256(id[:]),
		InvitationEnd: &record.InvitationEnd{Invitation: id}})
	return err
}

// Redeem uses an invitation for the client's account. Repeating it has no further effect.
func (c *Client) Redeem(ctx context.Context, v Invite) error {
	admission, err := record.Sign(v.key(), record.Admission{Member: c.ID()})
	if err == nil {
		_, err = c.Append(ctx, record.Entry{Kind: record.TypeJoin, Idem: admission.Ref(), Join: &admission})
	}
	return err
}

// Invitations returns the mesh's invitations, newest first.
func (c *Client) Invitations(ctx context.Context) ([]account.Invitation, error) {
	var ids []record.NodeID
	for e, err := range c.Entries(ctx, wire.QueryRequest{Kind: record.TypeInvitation, Reverse: true}) {
		if err != nil {
			return nil, err
		}
		ids = append(ids, e.Value.Invitation.Key.ID())
	}
	return c.factsOf[account.Invitation](ctx, wire.FactsRequest{Kind: account.FactInvitation}, ids...)
}
