package proven

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/sumdb/tlog"

	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// A fault is a way in which a keeper answers wrongly.
type fault int

const (
	honest    fault = iota
	away            // It refuses every query.
	repeating       // It lists each entry twice.
	forging         // It proves its entries under a head that no keeper of the mesh has signed.
)

// A fakeLedger is a log with keepers that answer every query with all of its entries.
type fakeLedger struct {
	file    record.Signed[record.Mesh]
	keepers []identity.Key
	faults  map[record.NodeID]fault
	leaves  [][]byte
	hashes  []tlog.Hash
}

// newLedger returns an empty log with one keeper for each fault, and a Reader of it.
func newLedger(faults ...fault) (*fakeLedger, *Reader) {
	l, m := &fakeLedger{faults: map[record.NodeID]fault{}}, record.Mesh{Name: "test"}
	for _, f := range faults {
		key := must(identity.New())
		l.keepers, l.faults[key.ID()] = append(l.keepers, key), f
		m.Keepers = append(m.Keepers, record.Member{Key: key.PublicKey()})
	}
	l.file = must(record.Sign(l.keepers[0], m))
	return l, NewReader(l.file, l, wire.KeepersOf(m, l, record.NodeID{}))
}

func (l *fakeLedger) add(by identity.Key, e record.Entry) {
	e.V = 1
	leaf := must(record.Encode(record.Leaf{Entry: must(record.Sign(by, e)).Raw()}))
	l.hashes = append(l.hashes, must(tlog.StoredHashes(int64(len(l.leaves)), leaf, l))...)
	l.leaves = append(l.leaves, leaf)
}

func (l *fakeLedger) ReadHashes(indexes []int64) (hashes []tlog.Hash, _ error) {
	for _, i := range indexes {
		hashes = append(hashes, l.hashes[i])
	}
	return hashes, nil
}

func (l *fakeLedger) prove(signer identity.Key, index uint64) string {
	size := int64(len(l.leaves))
	head := must(tree.Sign(signer, l.file.Ref(), uint64(size), record.Ref(must(tlog.TreeHash(size, l)))))
	proof := tree.Proof{Index: index, Leaf: l.leaves[index], Head: head}
	for _, h := range must(tlog.ProveRecord(size, int64(index), l)) {
		proof.Path = append(proof.Path, record.Ref(h))
	}
	return string(must(proof.MarshalText()))
}

func (l *fakeLedger) Open(ctx context.Context, keeper record.NodeID, _ string) (io.ReadWriteCloser, error) {
	signer, copies := l.keepers[0], 1
	switch l.faults[keeper] {
	case away:
		return nil, wire.Refuse(wire.Unavailable, "away")
	case repeating:
		copies = 2
	case forging:
		signer = must(identity.New())
	}
	query := func(_ context.Context, _ wire.Caller, _ wire.QueryRequest, send func(wire.Row) error) error {
		for i := range copies * len(l.leaves) {
			if err := send(wire.Row{Index: uint64(i / copies)}); err != nil {
				return err
			}
		}
		return nil
	}
	m := &wire.Mux{Roles: func(record.NodeID) wire.Role { return wire.Anyone }}
	wire.HandleStream(m, wire.Query, query)
	wire.Handle(m, wire.Prove, func(_ context.Context, _ wire.Caller, q wire.ProveRequest) (wire.ProveReply, error) {
		return wire.ProveReply{Proof: l.prove(signer, q.Index)}, nil
	})
	here, there := net.Pipe()
	go m.Serve(context.WithoutCancel(ctx), record.NodeID{}, there)
	return here, nil
}

func newLease(gateway identity.Key, job record.Ref, epoch uint32) record.Signed[record.Lease] {
	return must(record.Sign(gateway, record.Lease{Bid: must(record.Sign(gateway, record.Bid{})), Job: job, Epoch: epoch}))
}

func TestOnlyProvenEntriesAreReturned(t *testing.T) {
	for name, c := range map[string]struct {
		keepers []fault
		want    wire.Code // zero means success
	}{
		"honest keeper":             {keepers: []fault{honest}},
		"one honest among the rest": {keepers: []fault{forging, repeating, away, honest}},
		"forged head":               {[]fault{forging}, wire.Unverified},
		"repeated entry":            {[]fault{repeating}, wire.Unverified},
		"forger beside silence":     {[]fault{forging, away}, wire.Unverified},
		"silence":                   {[]fault{away}, wire.Unavailable},
	} {
		synctest.Test(t, func(t *testing.T) {
			l, r := newLedger(c.keepers...)
			for i := range byte(3) {
				l.add(l.keepers[0], record.Entry{Kind: record.TypeCut, Cut: &record.Cut{Lease: record.Ref{i}}})
			}
			entries, err := r.Entries(t.Context(), wire.QueryRequest{})
			if c.want == 0 && (err != nil || len(entries) != 3) || c.want != 0 && !wire.Is(err, c.want) {
				t.Errorf("%s: %d entries and %v, want code %v", name, len(entries), err, c.want)
			}
		})
	}
}

func TestLeaseIsFencedOnlyIfAnAdoptionPrecededIt(t *testing.T) {
	l, r := newLedger(honest)
	gateway, job := must(identity.New()), record.Ref{1}
	logged, missing := newLease(gateway, job, 0), newLease(must(identity.New()), job, 0)
	current := newLease(gateway, job, 1)
	l.add(gateway, record.Entry{Kind: record.TypeLease, Lease: &logged})
	if err := r.VerifyLogged(t.Context(), logged); err != nil {
		t.Errorf("the logged lease: %v", err)
	}
	if err := r.VerifyLogged(t.Context(), missing); !wire.Is(err, wire.NotFound) || r.IsFenced(t.Context(), missing) {
		t.Errorf("another lease before the adoption: %v, want it missing but not fenced", err)
	}
	l.add(gateway, record.Entry{Kind: record.TypeAdopt, Adopt: &record.Adopt{Job: job, Epoch: 1}})
	if !r.IsFenced(t.Context(), missing) || r.IsFenced(t.Context(), logged) || r.IsFenced(t.Context(), current) {
		t.Error("want only the missing lease of the earlier epoch to be fenced")
	}
}

func TestNamedGatewayAndLastAdopterMayHire(t *testing.T) {
	l, r := newLedger(honest)
	named, first, last, stranger := must(identity.New()), must(identity.New()), must(identity.New()), must(identity.New())
	job := must(record.Sign(named, record.Job{Delegate: named.ID()}))
	l.add(first, record.Entry{Kind: record.TypeAdopt, Adopt: &record.Adopt{Job: job.Ref(), Epoch: 1}})
	l.add(last, record.Entry{Kind: record.TypeAdopt, Adopt: &record.Adopt{Job: job.Ref(), Epoch: 2}})
	l.add(stranger, record.Entry{Kind: record.TypeAdopt, Adopt: &record.Adopt{Job: record.Ref{9}, Epoch: 3}})
	for id, want := range map[record.NodeID]bool{
		named.ID(): true, first.ID(): false, last.ID(): true, stranger.ID(): false,
	} {
		if got := r.MayHire(t.Context(), id, job); got != want {
			t.Errorf("%s may hire: %v, want %v", id.Short(), got, want)
		}
	}
}
