package account_test

import (
	"crypto/ed25519"
	"testing"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

func TestEvidence(t *testing.T) {
	head := func(k ed25519.PrivateKey, size uint64, root byte) record.HeadSign {
		r := record.Ref{root}
		return record.HeadSign{Root: r, Sign: ed25519.Sign(k, record.HeadText(record.Ref{7}, size, r))}
	}
	against := func(k ed25519.PrivateKey, change func(*record.Evidence)) record.Entry {
		e := &record.Evidence{Keeper: pub(k), Mesh: record.Ref{7}, Size: 5, A: head(k, 5, 1), B: head(k, 5, 2)}
		if change != nil {
			change(e)
		}
		return record.Entry{Kind: record.TypeEvidence, Evidence: e}
	}
	m := funded(t)
	m.mesh.Params.Slash = 400_000
	m.mesh.Params.Unbond = day
	runSteps(t, m, step{"fund the keeper", now, tenant, transfer(keeper, 300, false), nil},
		step{"keeper stakes", now, keeper, stake(200, false), nil},
		step{"keeper unstakes part", now, keeper, unstake(150), nil})
	for name, change := range map[string]func(*record.Evidence){
		"one root":                             func(e *record.Evidence) { e.B = e.A },
		"in the wrong order":                   func(e *record.Evidence) { e.A, e.B = e.B, e.A },
		"another size":                         func(e *record.Evidence) { e.Size = 6 },
		"second head of another size":          func(e *record.Evidence) { e.B = head(keeper, 6, 2) },
		"of another mesh":                      func(e *record.Evidence) { e.Mesh = record.Ref{8} },
		"second head signed by another keeper": func(e *record.Evidence) { e.B = head(keeper2, 5, 2) },
		"not signed":                           func(e *record.Evidence) { e.B.Sign = nil },
		"root that was not signed":             func(e *record.Evidence) { e.B.Root = record.Ref{3} },
		"accuses a different keeper":           func(e *record.Evidence) { e.Keeper = pub(keeper2) },
	} {
		runSteps(t, m, step{name, now, stranger, against(keeper, change), account.ErrEntry})
	}
	runSteps(t, m,
		step{"accuses a non-keeper", now, stranger, against(provider, nil), account.ErrEntry},
		step{"proven", now, stranger, against(keeper, nil), nil},
		step{"again", now, stranger, against(keeper, nil), account.ErrDuplicate},
		step{
			"at another size", now, stranger, against(keeper, func(e *record.Evidence) {
				e.Size, e.A, e.B = 6, head(keeper, 6, 1), head(keeper, 6, 2)
			}), account.ErrDuplicate,
		},
		step{"a keeper without a bond", now, stranger, against(keeper2, nil), nil},
	)
	if a, b := m.free(account.Stake, id(keeper)), m.free(account.Insurance, [32]byte{}); a != 120 || b != 80 {
		t.Errorf("the bond is %v, the insurance %v", a, b)
	}
	runSteps(t, m, step{"vest the unbonding stake", now + day, stranger, vest(keeper), nil})
	if got := m.free(account.Stake, id(keeper)); got != 0 {
		t.Errorf("after the vest the bond is %v", got)
	}
	if got := m.free(account.Tenant, id(keeper)); got != 220 {
		t.Errorf("the keeper has %v", got)
	}
}
