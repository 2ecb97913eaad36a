package account

import (
	"bytes"
	"crypto/sha256"

	"idlemesh/ledger/record"
)

// evidence penalises a keeper that signed two tree heads of the same size with different roots. The keeper loses a
// fraction (Params.Slash) of its bond and withheld earnings. It is penalised at most once for each log, also
// after it was removed.
func evidence(t entryContext, e record.Evidence) (Effects, error) {
	keeper := e.Keeper.ID()
	if known, err := everKeeper(t, keeper); err != nil {
		return Effects{}, err
	} else if !known {
		return Effects{}, rejectf(ErrEntry, "%s is not a keeper of this mesh", keeper.Short())
	}
	if bytes.Compare(e.A.Root[:], e.B.Root[:]) >= 0 {
		return Effects{}, rejectf(ErrEntry, "the heads have the same root or are in the wrong order")
	}
	for _, h := range [...]record.HeadSign{e.A, e.B} {
		if !e.Keeper.Verify(record.HeadText(e.Mesh, e.Size, h.Root), h.Sign) {
			return Effects{}, rejectf(ErrEntry, "the keeper has not signed the head with root %v", h.Root)
		}
	}
	name := Name{FactUsed, sha256.Sum256(append(append([]byte("evidence:"), keeper[:]...), e.Mesh[:]...))}
	var known bool
	if err := t.Fact(name, &known); err != nil {
		return Effects{}, err
	}
	if known {
		return Effects{}, rejectf(ErrDuplicate, "keeper %s was already slashed for forking this log", keeper.Short())
	}
	of, err := AccountOf(t, keeper)
	if err != nil {
		return Effects{}, err
	}
	f := Effects{Parties: []Party{{keeper, Seller}, {of, Seller}}}
	f.setFact(name.Kind, name.Of, true)
	_, err = f.slash(t, of, t.Mesh().Params.Slash)
	return f, err
}
