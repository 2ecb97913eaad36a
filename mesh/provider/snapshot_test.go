package provider

import (
	"log/slog"
	"testing"

	"idlemesh/mesh/blob"
	"idlemesh/sandbox"
)

func TestSnapshotWithoutRoomDoesNotFailTheRun(t *testing.T) {
	store, err := blob.Open(t.TempDir(), nil, blob.Config{Size: 4 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	e := &env{cfg: Config{Blobs: store, Log: slog.New(slog.DiscardHandler)}}
	r := &run{l: &lease{}, ex: &executor{env: e}, ctx: t.Context()}
	w, err := r.Create(sandbox.Snapshot)
	for i := 0; i < 16 && err == nil; i++ {
		_, err = w.Write(make([]byte, 1<<20))
	}
	if err != nil || w.Close() != nil {
		t.Fatalf("writing the snapshot has failed: %v", err)
	}
	r.save(sandbox.Event{Kind: sandbox.Saved, Used: &sandbox.Usage{}})
	if r.latest != nil || r.unsaved == "" {
		t.Errorf("the run has the snapshot %v and the reason %q, want only a reason", r.latest, r.unsaved)
	}
}
