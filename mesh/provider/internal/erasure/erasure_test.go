package erasure_test

import (
	"crypto/ed25519"
	"log/slog"
	"maps"
	"slices"
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/internal/erasure"
	"idlemesh/mesh/wire"
)

// A store holds the names of blobs.
type store map[record.Ref]bool

func (s store) Has(ref record.Ref) bool { return s[ref] }

func (s store) Erase(refs ...record.Ref) (int64, error) {
	maps.DeleteFunc(s, func(ref record.Ref, _ bool) bool { return slices.Contains(refs, ref) })
	return 0, nil
}

// A node has stored an input and an output of a job, whose other input it had before. It has then restarted.
type node struct {
	*erasure.Table
	blobs         store
	job           record.Signed[record.Job]
	busy          bool
	erasedWorkers int
}

func newNode(t *testing.T, terms record.Job) *node {
	earlier, input, output := record.Ref{1}, record.Ref{2}, record.Ref{3}
	n := &node{blobs: store{earlier: true}}
	c := erasure.Config{
		Dir: t.TempDir(), Blobs: n.blobs, Log: slog.Default(),
		InUse:       func(record.Ref, []record.Ref) bool { return n.busy },
		EraseWorker: func(record.Signed[record.Job]) error { n.erasedWorkers++; return nil },
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var err error
	n.job, err = record.Sign(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), terms)
	must(err)
	n.Table, err = erasure.Open(c)
	must(err)
	must(n.AddDownloads(n.job, []record.Blob{{Ref: earlier}, {Ref: input}}))
	must(n.AddOutput(n.job, output))
	n.blobs[input], n.blobs[output] = true, true
	n.Table, err = erasure.Open(c)
	must(err)
	return n
}

func TestForgetErasesOnlyWhatTheJobHasBrought(t *testing.T) {
	gateway := record.NodeID{7}
	n := newNode(t, record.Job{NoRetention: true, Delegate: gateway})
	q := wire.ForgetRequest{Job: n.job.Ref()}
	if _, err := n.Forget(t.Context(), wire.Caller{ID: record.NodeID{8}}, q); !wire.Is(err, wire.Denied) {
		t.Errorf("another gateway gets %v", err)
	}
	n.busy = true
	if _, err := n.Forget(t.Context(), wire.Caller{ID: gateway}, q); !wire.Is(err, wire.Unavailable) {
		t.Errorf("while the task runs, the gateway gets %v", err)
	}
	if len(n.blobs) != 3 {
		t.Fatalf("the refused calls have left %v", n.blobs)
	}
	n.busy = false
	rep, err := n.Forget(t.Context(), wire.Caller{ID: gateway}, q)
	if err != nil || len(rep.Outputs) != 1 || !maps.Equal(n.blobs, store{{1}: true}) || n.erasedWorkers != 1 {
		t.Errorf("got %+v, %v, with the blobs %v and %d erased workers", rep, err, n.blobs, n.erasedWorkers)
	}
}

func TestDataIsErasedWhenItsRetentionEnds(t *testing.T) {
	const hour = 3_600_000
	for _, tc := range []struct {
		noRetention bool
		now         record.Millis
		left        int
	}{{true, 2 * hour, 3}, {true, 5 * hour, 1}, {false, 5 * hour, 3}} {
		n := newNode(t, record.Job{NoRetention: tc.noRetention, Expires: hour, Retention: 2 * hour})
		n.Expire(tc.now)
		if len(n.blobs) != tc.left {
			t.Errorf("%+v: %d blobs are left", tc, len(n.blobs))
		}
	}
}
