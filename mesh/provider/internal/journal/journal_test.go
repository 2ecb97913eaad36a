package journal

import (
	"bytes"
	"crypto/ed25519"
	"os"
	"sync"
	"testing"

	"idlemesh/ledger/record"
)

func signed[T record.Record](t testing.TB, v T) record.Signed[T] {
	t.Helper()
	s, err := record.Sign(ed25519.NewKeyFromSeed(make([]byte, 32)), v)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func entryFor(t testing.TB, shard uint32) Entry {
	l := signed(t, record.Lease{Bid: signed(t, record.Bid{}), Shard: shard})
	return Entry{
		Lease: l, Job: signed(t, record.Job{Shards: 9}),
		Receipt: &record.Receipt{Lease: l.Ref(), Shard: shard}, At: 5,
	}
}

func reopen(t *testing.T, dir string) (*Journal, map[record.Ref]Entry) {
	t.Helper()
	j, notes, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { j.Close() })
	return j, notes
}

// Reopening the journal returns the latest entry of each lease. From a truncated file it returns all entries before
// the damage.
func TestJournal(t *testing.T) {
	dir := t.TempDir()
	j, notes := reopen(t, dir)
	if len(notes) != 0 {
		t.Fatalf("%d entries in an empty directory", len(notes))
	}
	var wg sync.WaitGroup
	for i := range 40 {
		wg.Go(func() {
			if err := j.Write(entryFor(t, uint32(i))); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	last := entryFor(t, 3)
	last.Receipt, last.Left = nil, true
	if err := j.Write(last); err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(j.newer())
	if err != nil {
		t.Fatal(err)
	}
	if _, notes = reopen(t, dir); len(notes) != 40 || !notes[last.Lease.Ref()].Left {
		t.Errorf("%d entries; entry of the lease that was written twice: %+v", len(notes), notes[last.Lease.Ref()])
	}
	for _, cut := range []int{1, entryHeaderSize, len(whole) / 2, len(whole) - 1} {
		if err := os.WriteFile(j.newer(), whole[:cut], 0o600); err != nil {
			t.Fatal(err)
		}
		k, notes := reopen(t, dir)
		if len(notes) > 40*cut/len(whole)+1 {
			t.Errorf("%d entries in %d of %d bytes", len(notes), cut, len(whole))
		}
		if err := k.Write(entryFor(t, 77)); err != nil {
			t.Fatal(err)
		}
		if _, after := reopen(t, dir); len(after) != len(notes)+1 {
			t.Errorf("%d entries, and %d after writing one more", len(notes), len(after))
		}
	}
}

// The journal rotates, which bounds its size and keeps the newest entries.
func TestJournalRotates(t *testing.T) {
	dir := t.TempDir()
	j, _ := reopen(t, dir)
	for i := range 3 {
		j.size = max(j.size, maxFileSize) // pretend that the file is full
		if i == 0 {
			j.size = 0
		}
		if err := j.Write(entryFor(t, uint32(i))); err != nil {
			t.Fatal(err)
		}
	}
	if _, notes := reopen(t, dir); len(notes) != 2 || notes[entryFor(t, 2).Lease.Ref()].At == 0 {
		t.Errorf("%d entries after two rotations, want 2", len(notes))
	}
}

func FuzzNotes(f *testing.F) {
	f.Add([]byte{0, 0, 0, 1, 1, 2, 3, 4, 5, 6, 7, 8, 0xa0})
	f.Add(bytes.Repeat([]byte{0xff}, 40))
	f.Fuzz(func(t *testing.T, b []byte) {
		end, err := scanEntries(bytes.NewReader(b), func(Entry) {})
		if err != nil || end > int64(len(b)) {
			t.Errorf("read %d of %d bytes, %v", end, len(b), err)
		}
	})
}
