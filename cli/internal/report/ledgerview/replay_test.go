package ledgerview

import (
	"strings"
	"testing"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// A futureEntry is an entry of a type that this release does not know.
type futureEntry struct {
	record.Entry
	Future uint8 `cbor:"99,keyasint"`
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestNewerEntryAsksForUpgrade(t *testing.T) {
	key := must(identity.New())
	me := []record.Member{{Key: key.PublicKey()}}
	mesh := must(record.Sign(key, record.Mesh{
		Name: "test", Keepers: me, Gateways: me, Quorum: 1, Mint: key.PublicKey(), Params: record.DefaultParams(),
	}))
	newType := must(record.Sign(key, futureEntry{record.Entry{V: 1, Kind: 99, Idem: record.Ref{1}}, 1})).Raw()
	newLevel := must(record.Sign(key, record.Entry{
		V: 1, Kind: record.TypeUpgrade, Idem: record.Ref{1}, Upgrade: &record.Upgrade{Level: record.LatestLevel + 1},
	})).Raw()
	verify := func(raw record.Raw) error {
		r := must(NewReplay(mesh))
		defer r.Close()
		must(0, r.Add(wire.Row{Time: 1, Entry: raw}))
		return r.Flush()
	}
	_, errQuery := ViewRow(wire.Row{Entry: newType})
	for what, err := range map[string]error{
		"verify a new type": verify(newType), "verify a new level": verify(newLevel), "query a new type": errQuery,
	} {
		if term.Status(err) != 1 || !strings.Contains(err.Error(), "upgrade meshctl") {
			t.Errorf("%s: exit status %d, %v", what, term.Status(err), err)
		}
	}
}
