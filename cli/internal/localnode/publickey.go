package localnode

import (
	"os"
	"slices"

	"github.com/oasisprotocol/curve25519-voi/curve"
	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
)

// CheckPublicKey returns a usage error if key is recognisably an ID, which has the same text form. It recognises the
// IDs of the home's keys and of its mesh's members, and 15 of 16 other IDs.
func CheckPublicKey(c *cli.Context, key record.PublicKey) error {
	home, err := Home(c)
	if err != nil {
		return err
	}
	if hasPrimeOrder(key) && !slices.Contains(knownIDs(home), record.NodeID(key)) {
		return nil
	}
	return term.Usage("in the key's home, copy the public key from meshctl key show, with --node for a node",
		"%s%s is not a public key; it is an ID, or is mistyped", term.Prefix(term.CommandName(c)), key)
}

// hasPrimeOrder reports whether key encodes a point of prime order, as every generated Ed25519 key does. Half of all
// hashes encode a point, and an eighth of those have prime order.
func hasPrimeOrder(key record.PublicKey) bool {
	p, err := curve.NewEdwardsPoint().SetCompressedY((*curve.CompressedEdwardsY)(&key))
	return err == nil && p.IsTorsionFree() && !p.IsSmallOrder()
}

// knownIDs returns the IDs of the home's keys and of its mesh's members. It skips files that it cannot read.
func knownIDs(home string) (ids []record.NodeID) {
	for _, path := range []string{KeyFile(home), NodeKeyFile(home)} {
		if _, err := os.Stat(path); err != nil {
			continue // Open would create the key.
		}
		if key, err := identity.Open(path); err == nil {
			ids = append(ids, key.ID())
		}
	}
	if m, joined, _ := JoinedMesh(home); joined {
		ids = append(ids, m.Value.Mint.ID())
		for _, x := range slices.Concat(m.Value.Keepers, m.Value.Gateways, m.Value.Witnesses) {
			ids = append(ids, x.Key.ID())
		}
	}
	return ids
}
