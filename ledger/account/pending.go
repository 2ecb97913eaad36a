package account

import "idlemesh/ledger/record"

// A pendingState shows the balances and facts as an entry's effects so far would leave them. It lets a later rule of
// that entry use an account or a fact that an earlier rule has changed.
type pendingState struct {
	State
	effects Effects
}

// pending returns a context with the effects so far. It does not show later ones.
func (f *Effects) pending(t entryContext) entryContext {
	t.State = pendingState{t.State, *f}
	return t
}

func (p pendingState) Balance(id ID) (Balance, error) {
	b, err := p.State.Balance(id)
	for _, l := range p.effects.Legs {
		if err == nil && l.Debit == id {
			b, err = b.apply(l, true)
		}
		if err == nil && l.Credit == id {
			b, err = b.apply(l, false)
		}
	}
	return b, err
}

func (p pendingState) Fact(n Name, into any) error {
	for _, x := range p.effects.Facts {
		if x.Name != n {
			continue
		}
		b, err := record.Encode(x.Value)
		if err != nil {
			return err
		}
		return record.Decode(b, into)
	}
	return p.State.Fact(n, into)
}
