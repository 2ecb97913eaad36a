package storage

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/wire"
)

func TestStateOfAnEndedServiceIsChargedOnlyIfItIsKept(t *testing.T) {
	for _, isKept := range []bool{false, true} {
		f := newFixture(t, 0)
		j := f.submit(f.alice)
		state := record.Snapshot{Blob: private(600)}
		refs, err := f.store.PutAll(0, make([]byte, 600), f.seal(record.Manifest{State: &state}, wire.SealManifest))
		envtest.Must(t, err)
		if _, isHere := f.KeepState(j, refs[1], record.NodeID{}); !isHere || f.access.bytesWith(f.alice.ID()) != 600 {
			t.Fatalf("the state is here: %v, and takes %d bytes", isHere, f.access.bytesWith(f.alice.ID()))
		}
		want := int64(0)
		if isKept {
			f.KeepSnapshots(j, map[uint32]Snapshot{0: {Snapshot: state}})
			want = 600
		}
		f.ReleaseState(j)
		if got := f.access.bytesWith(f.alice.ID()); got != want || f.store.Has(state.Blob.Ref) != isKept {
			t.Errorf("kept %v: %d bytes are charged, and the blob is here: %v", isKept, got, f.store.Has(state.Blob.Ref))
		}
	}
}
