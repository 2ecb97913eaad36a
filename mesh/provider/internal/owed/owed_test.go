package owed

import (
	"bytes"
	"log/slog"
	"slices"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
)

const stateSize = 10_000

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func put(store *blob.Store, first, n byte) (refs []record.Ref) {
	for i := range n {
		refs = append(refs, must(store.PutBytes(bytes.Repeat([]byte{first + i}, stateSize))))
	}
	return refs
}

func TestLeaseKeepsItsDataAcrossARestart(t *testing.T) {
	dir, blobDir, config := t.TempDir(), t.TempDir(), blob.Config{Size: 12 * stateSize}
	store := must(blob.Open(blobDir, nil, config))
	table := must(Open(dir, store, slog.Default()))
	gateway, now := record.NodeID{1}, record.At(time.Now())
	outputs, snapshots := put(store, 0, 1), put(store, 1, 6)
	l := Lease{Ref: record.Ref{1}, Job: record.Ref{2}, Gateways: []record.NodeID{gateway}, Ended: now, Outputs: outputs}
	must(0, store.PinAll(now+1000, outputs...)) // The job's retention is short.
	must(0, table.Keep(l))
	must(0, table.Keep(Lease{Ref: l.Ref, Snapshots: snapshots, State: stateSize, Inputs: 7}))
	must(0, store.Close())

	store = must(blob.Open(blobDir, nil, config))
	defer store.Close()
	table = must(Open(dir, store, slog.Default()))
	must(0, store.Sweep(now+record.DeliveryPeriod))
	put(store, 100, 20)
	for i, ref := range []record.Ref{outputs[0], snapshots[2], snapshots[5]} {
		if !store.Has(ref) || !table.MayRead(gateway, ref) || table.MayRead(record.NodeID{2}, ref) {
			t.Errorf("blob %d is not stored for the gateway alone", i)
		}
	}
	if inputs, states := table.Room(); inputs[l.Job] != 7 || states != 3*stateSize || !table.HasOutputsOf(l.Job) {
		t.Errorf("the room is %v and %d, want the inputs, two snapshots and a state", inputs, states)
	}

	table.Drop(l.Ref)
	put(store, 200, 20)
	reopened := must(Open(dir, store, slog.Default()))
	if slices.ContainsFunc(snapshots, store.Has) || table.MayRead(gateway, outputs[0]) || len(reopened.List()) > 0 {
		t.Error("a delivered lease still keeps its data")
	}
}

func TestSnapshotsGiveWayToTheReproduction(t *testing.T) {
	store := must(blob.Open("", nil, blob.Config{}))
	table := must(Open("", store, slog.Default()))
	l := Lease{Snapshots: put(store, 0, 3), State: stateSize}
	must(0, table.Keep(l))
	table.MakeRoom(l.Ref)
	store.SetLimit(2 * stateSize)
	if !store.Has(l.Snapshots[0]) {
		t.Error("a snapshot was given up while there was room")
	}
	table.MakeRoom(l.Ref)
	put(store, 9, 1)
}
