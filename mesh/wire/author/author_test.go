package author_test

import (
	"context"
	"crypto/ed25519"
	"io"
	"net"
	"sync"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/author"
)

// keeper is a fake ledger. It requires gapless sequence numbers per stream and deduplicates entries by idempotency
// key.
type keeper struct {
	mu     sync.Mutex
	next   map[record.Ref]uint64
	byIdem map[record.Ref]uint64
	after  map[record.Ref]record.Ref // the entry that an entry depends on, by idempotency key
	size   uint64
	calls  int
	lose   int // number of replies to drop after their requests were applied
}

func (k *keeper) append(_ context.Context, _ wire.Caller, q wire.AppendRequest) (wire.Appended, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.calls++
	var rep wire.Appended
	for _, raw := range q.Entries {
		rep.Results = append(rep.Results, k.appendOne(raw))
	}
	if k.lose > 0 {
		k.lose--
		return rep, wire.Refuse(wire.Unavailable, "lost")
	}
	return rep, nil
}

func (k *keeper) appendOne(raw record.Raw) wire.AppendResult {
	e, err := record.Open[record.Entry](raw)
	if err != nil {
		return wire.AppendResult{Err: wire.Refuse(wire.Unverified, err.Error())}
	}
	v := e.Value
	if at, ok := k.byIdem[v.Idem]; ok {
		return wire.AppendResult{Index: at, Known: true}
	}
	if want := k.next[v.Stream]; v.Seq != want {
		return wire.AppendResult{Err: wire.Refuse(wire.Invalid, "sequence"), Want: &want}
	}
	if v.Deposit == nil {
		return wire.AppendResult{Err: wire.Refuse(wire.Invalid, "no body")}
	}
	if first, depends := k.after[v.Idem]; depends {
		if _, stored := k.byIdem[first]; !stored {
			return wire.AppendResult{Err: wire.Refuse(wire.NotFound, "the earlier entry is missing")}
		}
	}
	k.next[v.Stream]++
	k.byIdem[v.Idem] = k.size
	k.size++
	return wire.AppendResult{Index: k.size - 1}
}

func (k *keeper) Open(ctx context.Context, _ record.NodeID, _ string) (io.ReadWriteCloser, error) {
	m := &wire.Mux{Roles: func(record.NodeID) wire.Role { return wire.Anyone }}
	wire.Handle(m, wire.Append, k.append)
	here, there := net.Pipe()
	go m.Serve(context.WithoutCancel(ctx), record.NodeID{}, there)
	return here, nil
}

func start(t *testing.T, k *keeper) *author.Author {
	k.next, k.byIdem = map[record.Ref]uint64{}, map[record.Ref]uint64{}
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	return author.New(key, k, record.Mesh{Keepers: []record.Member{{}}})
}

func deposit(i int) record.Entry {
	return record.Entry{Kind: record.TypeDeposit, Stream: record.Ref{byte(i % 3)},
		Idem:    record.Ref{1, byte(i), byte(i >> 8)},
		Deposit: &record.Deposit{Amount: record.Amount(i)}}
}

// TestConcurrentAppends appends from many goroutines, including malformed and duplicate entries. Each valid entry
// must be stored once, and no stream may have a gap.
func TestConcurrentAppends(t *testing.T) {
	k := &keeper{}
	a := start(t, k)
	var wg sync.WaitGroup
	for i := range 300 {
		wg.Go(func() {
			e := deposit(i % 200)
			if i%7 == 0 {
				e.Deposit, e.Idem = nil, record.Ref{2, byte(i)}
			}
			if _, err := a.Append(t.Context(), e); (err != nil) != (i%7 == 0) {
				t.Errorf("entry %d: %v", i, err)
			}
		})
	}
	wg.Wait()
	want := map[int]bool{}
	for i := range 300 {
		if i%7 != 0 {
			want[i%200] = true
		}
	}
	if int(k.size) != len(want) {
		t.Errorf("the log has %d entries, want %d", k.size, len(want))
	}
}

func TestRetryAfterLostReplyIsIdempotent(t *testing.T) {
	k := &keeper{lose: 1}
	a := start(t, k)
	if _, err := a.Append(t.Context(), deposit(1)); !wire.Is(err, wire.Unavailable) {
		t.Fatalf("lost answer: %v", err)
	}
	at, err := a.Append(t.Context(), deposit(1))
	if err != nil || !at.Known || k.size != 1 {
		t.Errorf("again: %+v, %v, %d entries", at, err, k.size)
	}
	if at, err = a.Append(t.Context(), deposit(4)); err != nil || at.Known || at.Index != 1 {
		t.Errorf("the next of that stream: %+v, %v", at, err)
	}
}

// TestAppendAllUsesOneRequest checks that dependent entries are sent in one request, and that those before a rejected
// entry are still reported.
func TestAppendAllUsesOneRequest(t *testing.T) {
	k := &keeper{}
	a := start(t, k)
	at, err := a.AppendAll(t.Context(), deposit(0), deposit(3), deposit(6))
	if err != nil || len(at) != 3 || at[0].Index != 0 || at[2].Index != 2 || k.calls != 1 {
		t.Errorf("%+v, %v, by %d requests", at, err, k.calls)
	}
	bad := deposit(9)
	bad.Deposit = nil
	if at, err = a.AppendAll(t.Context(), deposit(12), bad); !wire.Is(err, wire.Invalid) ||
		len(at) != 1 || at[0].Index != 3 {
		t.Errorf("with a bad one: %+v, %v", at, err)
	}
}

// An Author does not know a stream's length after a restart, a lost reply or an eviction from its cache. A later entry
// of a batch may then have the number that the ledger expects, and reach the rules before the entry that it depends on.
func TestDependentEntriesSurviveAStaleSequenceNumber(t *testing.T) {
	list := []record.Entry{deposit(0), deposit(3), deposit(6)}
	for stored := range uint64(5) {
		k := &keeper{after: map[record.Ref]record.Ref{list[1].Idem: list[0].Idem, list[2].Idem: list[1].Idem}}
		a := start(t, k)
		k.next[list[0].Stream] = stored
		at, err := a.AppendAll(t.Context(), list...)
		if err != nil || len(at) != 3 || k.size != 3 || k.calls > 2 {
			t.Errorf("after %d entries: stored %d in %d requests: %v", stored, k.size, k.calls, err)
		}
	}
}

func TestInvalidEntryIsRejectedAfterRenumbering(t *testing.T) {
	k := &keeper{}
	a := start(t, k)
	bad := deposit(3)
	bad.Deposit, k.next[bad.Stream] = nil, 1
	if at, err := a.AppendAll(t.Context(), deposit(0), bad); !wire.Is(err, wire.Invalid) || len(at) != 1 {
		t.Errorf("got %+v, %v; want the first entry stored and the second rejected", at, err)
	}
}
