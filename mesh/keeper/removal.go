package keeper

import (
	"iter"

	"idlemesh/ledger"
	"idlemesh/mesh/wire"
)

// whileMember ends an endless stream of rows once a team has removed its caller. The node checks the membership only
// when a request begins.
func (k *Keeper) whileMember(c wire.Caller, rows iter.Seq2[ledger.Row, error]) iter.Seq2[ledger.Row, error] {
	m := k.ledger.Mesh().Value
	_, isWitness := m.Witness(c.ID)
	if !m.Params.Team || c.Roles&(wire.Gateway|wire.Keeper|wire.Operator) != 0 || isWitness {
		return rows
	}
	return func(yield func(ledger.Row, error) bool) {
		for row, err := range rows {
			isMember := false
			if err == nil {
				isMember, err = k.ledger.Admitted(c.ID)
			}
			if err == nil && !isMember {
				err = wire.Refuse(wire.Denied, c.ID.Short()+" is no longer a member of the team")
			}
			if !yield(row, err) || err != nil {
				return
			}
		}
	}
}
