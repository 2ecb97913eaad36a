package exchange_test

import (
	"context"
	"crypto/rand"
	"errors"
	"iter"
	"reflect"
	"testing"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

var mint, member, keeper = must(identity.New()), must(identity.New()), must(identity.New())

// A memLedger applies the ledger's real rules to maps. Its step function runs before and after each write.
type memLedger struct {
	account.State
	balances map[account.ID]account.Balance
	facts    map[account.Name][]byte
	used     map[string]bool
	rows     []wire.OpenRow
	step     func()
	level    record.Level
}

func newLedger(t *testing.T) *memLedger {
	l := &memLedger{balances: map[account.ID]account.Balance{}, facts: map[account.Name][]byte{}, used: map[string]bool{},
		step: func() {}, level: record.LatestLevel}
	l.post(t, mint, record.Entry{Kind: record.TypeExchange,
		Exchange: &record.ExchangeTerms{Currency: "EUR", Price: 100_000, URL: "https://pay.invalid"}})
	return l
}

func (l *memLedger) Mesh() record.Mesh {
	return record.Mesh{Mint: mint.PublicKey(), Level: l.level, Params: record.DefaultParams(),
		Keepers: []record.Member{{Key: keeper.PublicKey()}}, Quorum: 1}
}

func (l *memLedger) Balance(id account.ID) (account.Balance, error) { return l.balances[id], nil }
func (l *memLedger) Deposited(external string) (bool, error)        { return l.used[external], nil }
func (l *memLedger) Minted(uint32) (record.Amount, error)           { return 0, nil }

func (l *memLedger) Fact(n account.Name, into any) error {
	if b := l.facts[n]; b != nil {
		return record.Decode(b, into)
	}
	return nil
}

func (l *memLedger) apply(by identity.Key, e record.Entry) error {
	e.V = 1
	for _, r := range l.rows {
		if r.By() == by.ID() && r.Value.Idem == e.Idem && reflect.DeepEqual(r.Value, e) {
			return nil
		} else if r.Value.Idem == e.Idem {
			return errors.New("the idempotency key was used for another entry")
		}
	}
	now := record.At(time.Now())
	f, err := account.Apply(l, by.ID(), now, e)
	if err != nil {
		return err
	}
	for _, c := range f.Balances {
		l.balances[c.Account] = c.After
	}
	for _, x := range f.Facts {
		l.facts[x.Name] = must(record.Encode(x.Value))
	}
	l.used[f.External] = true
	row := wire.OpenRow{Signed: record.Signed[record.Entry]{Key: by.PublicKey(), Value: e}}
	row.Index, row.Time = uint64(len(l.rows)), now
	l.rows = append(l.rows, row)
	return nil
}

func (l *memLedger) post(t *testing.T, by identity.Key, e record.Entry) record.Ref {
	t.Helper()
	rand.Read(e.Idem[:])
	if err := l.apply(by, e); err != nil {
		t.Fatal(err)
	}
	return e.Name(by.ID())
}

func (l *memLedger) Append(ctx context.Context, e record.Entry) (uint64, error) {
	l.step()
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	err := l.apply(mint, e)
	l.step()
	return 0, errors.Join(err, ctx.Err())
}

func (l *memLedger) ExchangeTerms(context.Context) (t record.ExchangeTerms, err error) {
	err = l.Fact(account.Name{Kind: account.FactExchange}, &t)
	return t, err
}

func (l *memLedger) Debt(_ context.Context, of record.NodeID) (debt record.Amount, err error) {
	err = l.Fact(account.Name{Kind: account.FactDebt, Of: of}, &debt)
	return debt, err
}

func (l *memLedger) Withdrawals(_ context.Context, from uint64) (all []client.Withdrawal, err error) {
	for _, r := range l.rows[from:] {
		w := client.Withdrawal{ID: r.Value.Name(r.By()), Index: r.Index}
		if r.Value.Withdraw != nil {
			err = errors.Join(err, l.Fact(account.Name{Kind: account.FactWithdrawal, Of: w.ID}, &w.Withdrawal))
			all = append(all, w)
		}
	}
	return all, err
}

func (l *memLedger) Entries(_ context.Context, q wire.QueryRequest) iter.Seq2[wire.OpenRow, error] {
	return func(yield func(wire.OpenRow, error) bool) {
		for _, r := range l.rows {
			if r.Value.Kind == q.Kind && r.Time >= q.Since && !yield(r, nil) {
				return
			}
		}
	}
}

func (l *memLedger) CheckAdmitted(context.Context, record.NodeID) error { return nil }

func (l *memLedger) ActiveAccount(_ context.Context, key record.NodeID) (record.NodeID, error) {
	return key, nil
}

// cents returns what the member's credits are worth, with those in withdrawals and less its debt.
func (l *memLedger) cents() int64 {
	b := l.balances[account.ID{Kind: account.Tenant, Owner: member.ID()}]
	debt := must(l.Debt(context.Background(), member.ID()))
	return (int64(b.CreditsPosted-b.DebitsPosted) - int64(debt)) / 100_000
}
