package ledgerview

import (
	"context"
	"iter"
	"slices"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// A jobLog is a Source whose rows fit in one page, and in which every escrow holds 7 microcredits.
type jobLog struct {
	Source
	rows  map[record.EntryType][]wire.Row
	size  uint64
	asked []record.NodeID
}

func (l *jobLog) add(kind record.EntryType, job record.Ref, entry record.Raw) {
	l.rows[kind] = append(l.rows[kind], wire.Row{Index: l.size, Job: job, Pays: true, Entry: entry})
	l.size++
}

func (l *jobLog) Head(context.Context) (wire.HeadReply, error) {
	return wire.HeadReply{Size: l.size}, nil
}

func (l *jobLog) Query(_ context.Context, q wire.QueryRequest) iter.Seq2[wire.Row, error] {
	return func(yield func(wire.Row, error) bool) {
		rows := slices.Clone(l.rows[q.Kind])
		if q.Reverse {
			slices.Reverse(rows)
		}
		for _, row := range rows {
			if !yield(row, nil) {
				return
			}
		}
	}
}

func (l *jobLog) BalanceAt(_ context.Context, of record.NodeID, _ uint64) (wire.BalanceReply, error) {
	l.asked = append(l.asked, of)
	return wire.BalanceReply{Accounts: []wire.Account{{Account: "escrow:" + of.String(), Credit: 10, Debit: 3}}}, nil
}

func TestEscrowAsksOnlyForTheBalancesOfOpenJobs(t *testing.T) {
	key := must(identity.New())
	finished, cancelled, running := record.Ref{1}, record.Ref{2}, record.Ref{3}
	log := &jobLog{rows: map[record.EntryType][]wire.Row{}}
	add := func(job record.Ref, e record.Entry) {
		e.V, e.Stream = 1, job
		log.add(e.Kind, job, must(record.Sign(key, e)).Raw())
	}
	for _, job := range []record.Ref{finished, cancelled, running} {
		log.add(record.TypeJob, job, nil)
		add(job, record.Entry{Kind: record.TypeSettle, Settle: &record.Settle{
			Receipt: must(record.Sign(key, record.Receipt{})), Voucher: must(record.Sign(key, record.Voucher{})),
			Last: job == finished,
		}})
	}
	add(cancelled, record.Entry{Kind: record.TypeClose, Close: &record.Close{Why: record.ByTenant}})

	sum, err := Escrow(t.Context(), log, key.ID(), EscrowJobs)
	if want := []record.NodeID{record.NodeID(running)}; sum != 7 || err != nil || !slices.Equal(log.asked, want) {
		t.Errorf("got %d, %v after asking for %v; want 7 after asking for %v", sum, err, log.asked, want)
	}
}
